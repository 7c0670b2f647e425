//go:build sim

package sim

import (
	"slices"
	"time"

	lossledger "holdfast/internal/loss"
	"holdfast/internal/sim/redismodel"
	"holdfast/sentinel"
)

// checkLossVerdicts compares what each process has said about lost writes with the data of the masters
// that it has served.
func (w *world) checkLossVerdicts() {
	var processes []*process
	var writes []*command
	for _, cmd := range w.commands {
		if cmd.writes() && cmd.answeredBy != nil && !cmd.client.replicaOnly() {
			if writes = append(writes, cmd); !slices.Contains(processes, cmd.sender()) {
				processes = append(processes, cmd.sender())
			}
		}
	}
	for _, p := range processes {
		var last *servedData
		for _, v := range p.views {
			current := w.dataServedBy(v)
			if current != nil && last != nil {
				w.checkLossVerdict(p, writes, last, current)
			}
			if current != nil {
				last = current
			}
		}
	}
}

// servedData is what the master of a serving View had when that was published.
type servedData struct {
	view *sentinel.View
	at   time.Duration
	node *node
	data redismodel.History
}

// dataServedBy returns nil unless v serves a known process.
func (w *world) dataServedBy(v *sentinel.View) *servedData {
	if !v.Serving() || v.RunID == "" {
		return nil
	}
	at, n := w.net.TimeOf(v.Since), w.nodeAt(v.Master)
	for _, s := range slices.Backward(n.states) {
		if s.at <= at && s.runID == v.RunID && s.running && s.follows == nil {
			return &servedData{v, at, n, s.data}
		}
	}
	return nil
}

func (w *world) checkLossVerdict(p *process, writes []*command, before, after *servedData) {
	var lost []*command
	for _, cmd := range writes {
		run := cmd.answeredBy
		wasThere := before.data.Has(run.Entry) || run.at > before.at && (cmd.sender() == p || run.node == before.node)
		if cmd.sender().owner == p.owner && run.at <= after.at && wasThere && !after.data.Has(run.Entry) {
			lost = append(lost, cmd)
		}
	}
	verdicts := slices.DeleteFunc(slices.Clone(p.group.Tracker(masterName).Ledger().State().Verdicts), func(v lossledger.Verdict) bool {
		return w.net.TimeOf(v.At) <= before.at || w.net.TimeOf(v.At) > after.at
	})
	if len(verdicts) == 0 {
		isDue := len(lost) > 0 || after.view.Failover != before.view.Failover || after.view.RunID != before.view.RunID
		if isDue && !(p.killed && after.view == p.views[len(p.views)-1]) && p.loopsStartedAt > 0 {
			w.violate("loss-verdict", "%s has no verdict for its View %d, whose master lacks %d writes", p.name, after.view.Seq, len(lost))
		}
		return
	}
	var bound uint64
	for _, v := range verdicts {
		w.count("loss verdicts")
		w.count("loss verdicts of " + string(v.Lost))
		bound += v.AtMost
	}
	if slices.ContainsFunc(verdicts, func(v lossledger.Verdict) bool { return v.Lost == lossledger.Unknown }) {
		return
	}
	if len(lost) > 0 {
		w.count("loss verdicts with a bound on lost writes")
	}
	if uint64(len(lost)) > bound {
		w.violate("loss-verdict", "%s says %q of %s, but %d writes are lost, such as %v", p.name, verdicts, verdicts[0].Event(), len(lost), lost[0])
		return
	}
	for _, cmd := range lost {
		if !slices.ContainsFunc(verdicts, func(v lossledger.Verdict) bool {
			return v.Lost == lossledger.AtMost && w.net.TimeOf(v.Since) <= cmd.answeredAt && cmd.answeredBy.at <= w.net.TimeOf(v.Until)
		}) {
			w.violate("loss-verdict", "%s says %q of %s, but %v, which was acknowledged at %v, is lost", p.name, verdicts, verdicts[0].Event(), cmd, cmd.answeredAt)
			return
		}
	}
}
