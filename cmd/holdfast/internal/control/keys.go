package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"holdfast/internal/keysample"
)

// SampleKeys lets the holdfast at target sample keys, and returns its report, decoded and as sent. If a
// reload interrupts that, it asks the new process.
func SampleKeys(ctx context.Context, target string) (report keysample.Report, body []byte, err error) {
	const attempts = 3 // the old process may still accept a request while it stops
	code := http.StatusServiceUnavailable
	for i := 0; i < attempts && code == http.StatusServiceUnavailable; i++ {
		if _, err = Status(ctx, target); err == nil {
			code, body, err = requestKeys(ctx, target)
		}
		if err != nil {
			return report, nil, err
		}
	}
	switch {
	case code != http.StatusOK:
		err = responseError(target, code, body)
	case json.Unmarshal(body, &report) != nil || report.Hottest == nil:
		err = fmt.Errorf("the response of the holdfast at %s is not a list of keys", target)
	}
	return report, body, err
}

func requestKeys(ctx context.Context, target string) (code int, body []byte, err error) {
	c, err := dialControl(ctx, target)
	if err != nil {
		return 0, nil, NoHoldfastError{target, err}
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	c.identified, c.timeout = true, listTimeout
	resp, err := c.request(http.MethodPost, "/keys")
	if err != nil {
		return 0, nil, NoHoldfastError{target, err}
	}
	if body, err = io.ReadAll(io.LimitReader(resp.Body, maxUnidentifiedBytes)); err != nil {
		return 0, nil, errors.New(c.describe(err))
	}
	return resp.StatusCode, body, nil
}
