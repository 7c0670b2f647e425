//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/sentinelmodel"
)

// noticeTime is how long a holdfast may hold its clients for one notice.
const noticeTime = time.Second + 2*sampleInterval

// switchoverNotice is a switchover's request that the other holdfasts hold their clients.
type switchoverNotice struct {
	via *sentinelmodel.Sentinel
	at  time.Duration
}

func (w *world) onNotice(via *sentinelmodel.Sentinel) {
	w.notices = append(w.notices, switchoverNotice{via, w.net.Now()})
	w.disturb(unsettled)(noticeTime)
}

// mayHoldForNotice reports whether h may have received a notice within noticeTime.
func (h *holdfast) mayHoldForNotice() bool {
	w := h.current.w
	since := w.net.Now() - noticeTime
	return slices.ContainsFunc(w.notices, func(n switchoverNotice) bool {
		return n.at >= since || n.at >= since-longestSentinelFault && h.missedSentinel(n.via, n.at)
	})
}
