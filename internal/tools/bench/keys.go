//go:build linux

package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"syscall"
)

func keySamplingClassesOnly(c class) string {
	if c.name != "c50" && c.name != "p16" {
		return "only has targets for c50 and p16"
	}
	return ""
}

// keepSamplingKeys does what holdfast top --keys does in a terminal. It returns after the first request;
// a goroutine sends the others until the instance has ended.
func (i *instance) keepSamplingKeys() error {
	if err := i.sampleKeys(); err != nil {
		return err
	}
	go func() {
		var err error
		for err == nil {
			err = i.sampleKeys()
		}
		if _, refused := err.(keysRefusal); refused {
			fmt.Fprintln(os.Stderr, "bench:", err)
		}
		_ = i.proc.Signal(syscall.SIGKILL) // otherwise it would be measured without sampling
	}()
	return nil
}

type keysRefusal string

func (r keysRefusal) Error() string { return "POST /keys: " + string(r) }

func (i *instance) sampleKeys() error {
	resp, err := http.Post(fmt.Sprintf("http://127.0.0.1:%d/keys", i.metricsPort), "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return keysRefusal(resp.Status)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
