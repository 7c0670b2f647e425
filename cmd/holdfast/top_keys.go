package main

import (
	"context"
	"io"

	"holdfast/cmd/holdfast/internal/control"
)

// keysView shows the hottest and the largest keys. Each refresh is one request, so holdfast stops
// sampling when the command ends.
func keysView(ctx context.Context, target string) (topFrame, error) {
	report, body, err := control.SampleKeys(ctx, target)
	return topFrame{body, func(w io.Writer, size windowSize) error { return report.WriteText(w, size.columns, size.rows) }}, err
}
