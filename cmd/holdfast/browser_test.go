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

	"holdfast/internal/testkit/rig"
)

var screenshotDir = flag.String("pictures", "", "save screenshots of the status page in `directory`")

// browser is a headless Chromium with one page, controlled through its DevTools pipe.
type browser struct {
	*testing.T
	requests  *os.File
	responses *bufio.Reader
	sessionID string // DevTools session of the page
	lastID    int
}

func openBrowser(t *testing.T, url string) *browser {
	t.Helper()
	cmd := exec.Command("chromium", "--headless", "--remote-debugging-pipe", "--user-data-dir="+t.TempDir(), "--hide-scrollbars",
		"--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync")
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--no-sandbox") // required when running as root
	}
	browserIn, requests, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	responses, browserOut, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.ExtraFiles = []*os.File{browserIn, browserOut}
	process, err := rig.StartProcess(nil, cmd)
	if err != nil {
		t.Fatal(err)
	}
	browserIn.Close()
	browserOut.Close()
	if err := responses.SetReadDeadline(time.Now().Add(3 * testTimeout)); err != nil { // for the whole test
		t.Fatal(err)
	}
	b := &browser{T: t, requests: requests, responses: bufio.NewReader(responses)}
	t.Cleanup(func() {
		b.sessionID = ""
		b.do("Browser.close", nil, nil)
		process.Wait()
		requests.Close()
		responses.Close()
	})
	var target struct{ TargetID string }
	b.do("Target.createTarget", jsonObject{"url": "about:blank"}, &target)
	var session struct{ SessionID string }
	b.do("Target.attachToTarget", jsonObject{"targetId": target.TargetID, "flatten": true}, &session)
	b.sessionID = session.SessionID
	b.do("Log.enable", nil, nil)
	b.do("Page.enable", nil, nil)
	b.do("Page.navigate", jsonObject{"url": url}, nil)
	return b
}

type jsonObject map[string]any

// do executes a DevTools protocol command. The test fails if the browser logs an error in the
// meantime.
func (b *browser) do(method string, params jsonObject, result any) {
	b.Helper()
	b.lastID++
	message := jsonObject{"id": b.lastID, "method": method, "params": params}
	if b.sessionID != "" {
		message["sessionId"] = b.sessionID
	}
	text, _ := json.Marshal(message)
	if _, err := b.requests.Write(append(text, 0)); err != nil {
		b.Fatal(err)
	}
	for {
		text, err := b.responses.ReadBytes(0)
		if err != nil {
			b.Fatal(err)
		}
		var response struct {
			ID     int
			Method string
			Params struct {
				Entry struct{ Level, Text string }
			}
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		if err := json.Unmarshal(text[:len(text)-1], &response); err != nil {
			b.Fatal(err)
		}
		if e := response.Params.Entry; e.Level == "error" {
			b.Errorf("browser error: %s", e.Text)
		}
		if response.ID != b.lastID {
			continue
		}
		if response.Error != nil {
			b.Fatalf("%s: %s", method, response.Error.Message)
		}
		if result != nil {
			if err := json.Unmarshal(response.Result, result); err != nil {
				b.Fatal(err)
			}
		}
		return
	}
}

// eval returns the value of an expression in the page.
func (b *browser) eval(expression string) (value any) {
	b.Helper()
	var response struct {
		Result           struct{ Value any }
		ExceptionDetails *struct{ Exception struct{ Description string } }
	}
	b.do("Runtime.evaluate", jsonObject{"expression": expression, "returnByValue": true}, &response)
	if e := response.ExceptionDetails; e != nil {
		b.Fatalf("%s: %s", expression, e.Exception.Description)
	}
	return response.Result.Value
}

// await waits until an expression is true in the page.
func (b *browser) await(expression string) {
	b.Helper()
	for deadline := time.Now().Add(testTimeout); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if b.eval(expression) == true {
			return
		}
	}
	b.Fatalf("timed out waiting for %s; page text:\n%s", expression, b.eval("document.body.innerText"))
}

// awaitText waits until the page contains text.
func (b *browser) awaitText(text string) {
	b.Helper()
	b.await(fmt.Sprintf("document.body?.innerText.includes(%q)", text))
}

// setViewport sets the width and colour scheme, and checks that the page fits the width. Only
// tables may scroll horizontally.
func (b *browser) setViewport(width int, scheme string) {
	b.Helper()
	b.do("Emulation.setDeviceMetricsOverride", jsonObject{"width": width, "height": 850, "deviceScaleFactor": 1, "mobile": width < 600}, nil)
	b.do("Emulation.setEmulatedMedia", jsonObject{"features": []jsonObject{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
	if got := b.eval("document.scrollingElement.scrollWidth"); got != float64(width) {
		b.Errorf("viewport width is %d, but the page is %v wide", width, got)
	}
}

// screenshot saves an image of the whole page if -pictures is set.
func (b *browser) screenshot(name string) {
	b.Helper()
	if *screenshotDir == "" {
		return
	}
	var shot struct{ Data []byte }
	b.do("Page.captureScreenshot", jsonObject{"captureBeyondViewport": true}, &shot)
	if err := os.WriteFile(filepath.Join(*screenshotDir, name+".png"), shot.Data, 0o644); err != nil {
		b.Fatal(err)
	}
}
