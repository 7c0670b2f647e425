package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"holdfast/internal/rig"
)

var pictures = flag.String("pictures", "", "the `folder` in which to save pictures of the page")

// browser is a real one with one page, steered through its debugging pipe.
type browser struct {
	*testing.T
	to       *os.File
	from     *bufio.Reader
	page     string // its session
	messages int
}

func browse(t *testing.T, url string) *browser {
	t.Helper()
	cmd := exec.Command("chromium", "--headless", "--remote-debugging-pipe", "--user-data-dir="+t.TempDir(), "--hide-scrollbars",
		"--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync")
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--no-sandbox") // it does not start as root otherwise
	}
	in, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	from, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.ExtraFiles = []*os.File{in, out}
	process, err := rig.StartProcess(nil, cmd)
	if err != nil {
		t.Fatal(err)
	}
	in.Close()
	out.Close()
	if err := from.SetReadDeadline(time.Now().Add(3 * patience)); err != nil { // for the whole test
		t.Fatal(err)
	}
	b := &browser{T: t, to: to, from: bufio.NewReader(from)}
	t.Cleanup(func() {
		b.page = ""
		b.do("Browser.close", nil, nil)
		process.Wait()
		to.Close()
		from.Close()
	})
	var target struct{ TargetID string }
	b.do("Target.createTarget", values{"url": "about:blank"}, &target)
	var session struct{ SessionID string }
	b.do("Target.attachToTarget", values{"targetId": target.TargetID, "flatten": true}, &session)
	b.page = session.SessionID
	b.do("Log.enable", nil, nil)
	b.do("Page.enable", nil, nil)
	b.do("Page.navigate", values{"url": url}, nil)
	return b
}

type values map[string]any

// do has the browser execute a command of its debugging protocol. The test fails if the browser has
// found an error in the page meanwhile.
func (b *browser) do(method string, params values, result any) {
	b.Helper()
	b.messages++
	message := values{"id": b.messages, "method": method, "params": params}
	if b.page != "" {
		message["sessionId"] = b.page
	}
	text, _ := json.Marshal(message)
	if _, err := b.to.Write(append(text, 0)); err != nil {
		b.Fatal(err)
	}
	for {
		text, err := b.from.ReadBytes(0)
		if err != nil {
			b.Fatal(err)
		}
		var answer struct {
			ID     int
			Method string
			Params struct {
				Entry struct{ Level, Text string }
			}
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		if err := json.Unmarshal(text[:len(text)-1], &answer); err != nil {
			b.Fatal(err)
		}
		if e := answer.Params.Entry; e.Level == "error" {
			b.Errorf("the browser says: %s", e.Text)
		}
		if answer.ID != b.messages {
			continue
		}
		if answer.Error != nil {
			b.Fatalf("%s: %s", method, answer.Error.Message)
		}
		if result != nil {
			if err := json.Unmarshal(answer.Result, result); err != nil {
				b.Fatal(err)
			}
		}
		return
	}
}

// eval returns the value of an expression in the page.
func (b *browser) eval(expression string) (value any) {
	b.Helper()
	var answer struct {
		Result           struct{ Value any }
		ExceptionDetails *struct{ Exception struct{ Description string } }
	}
	b.do("Runtime.evaluate", values{"expression": expression, "returnByValue": true}, &answer)
	if e := answer.ExceptionDetails; e != nil {
		b.Fatalf("%s: %s", expression, e.Exception.Description)
	}
	return answer.Result.Value
}

// await waits until an expression is true in the page.
func (b *browser) await(expression string) {
	b.Helper()
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if b.eval(expression) == true {
			return
		}
	}
	b.Fatalf("%s stays false:\n%s", expression, b.eval("document.body.innerText"))
}

// read waits until the page says something.
func (b *browser) read(words string) {
	b.Helper()
	b.await(fmt.Sprintf("document.body?.innerText.includes(%q)", words))
}

// show sets the width and the colours. Whatever the width, only tables may have to be scrolled sideways.
func (b *browser) show(width int, scheme string) {
	b.Helper()
	b.do("Emulation.setDeviceMetricsOverride", values{"width": width, "height": 850, "deviceScaleFactor": 1, "mobile": width < 600}, nil)
	b.do("Emulation.setEmulatedMedia", values{"features": []values{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
	if got := b.eval("document.scrollingElement.scrollWidth"); got != float64(width) {
		b.Errorf("at a width of %d, the page takes %v", width, got)
	}
}

// picture saves the whole page as an image.
func (b *browser) picture(name string) {
	b.Helper()
	if *pictures == "" {
		return
	}
	var shot struct{ Data []byte }
	b.do("Page.captureScreenshot", values{"captureBeyondViewport": true}, &shot)
	if err := os.WriteFile(filepath.Join(*pictures, name+".png"), shot.Data, 0o644); err != nil {
		b.Fatal(err)
	}
}
