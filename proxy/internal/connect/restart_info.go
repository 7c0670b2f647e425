package connect

import (
	"context"

	"holdfast/internal/borrowed"
	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// The kept connection of a RestartCheck outlasts a change of holdfast's password, and has its slot on a
// full node. It is therefore lent to the probes.

// infoRequest asks a keptConn for sections of INFO.
type infoRequest struct {
	sections []string
	reply    chan nodeinfo.Info // buffered; closed without a value after an error
}

// info is a borrowed.InfoFunc.
func (rc *RestartCheck) info(ctx context.Context, addr string, sections ...string) (nodeinfo.Info, error) {
	rc.mu.Lock()
	k, mayRunInfo := rc.kept, rc.last.runID != ""
	rc.mu.Unlock()
	if k == nil || k.addr != addr || !mayRunInfo {
		return nodeinfo.Info{}, borrowed.ErrNoAccess
	}
	req := infoRequest{sections, make(chan nodeinfo.Info, 1)}
	for requests := k.infoRequests; ; {
		select {
		case requests <- req:
			requests = nil
			continue
		case info, ok := <-req.reply:
			if ok {
				return info, nil
			}
		case <-k.done:
		case <-ctx.Done():
		}
		return nodeinfo.Info{}, borrowed.ErrNoAccess
	}
}

// answer returns an error only if the connection has failed.
func (k *keptConn) answer(req infoRequest) error {
	defer close(req.reply)
	info, err := nodeinfo.Query(k.conn, req.sections...)
	if err == nil {
		req.reply <- info
	} else if !node.Refused(err) {
		return err
	}
	return nil
}
