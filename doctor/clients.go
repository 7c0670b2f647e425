package doctor

import (
	"cmp"

	"holdfast/config"
	"holdfast/internal/plural"
)

// checkProcess reports troubles of the holdfast process itself.
func (s Snapshot) checkProcess(l *troubleList) {
	if s.Proxy.Draining {
		// The text is the body of /readyz, which scripts may compare.
		l.add("draining", "", "", "draining").markUnready()
	}
	if s.ReloadFault != "" {
		l.add("reload-failed", "", "", "the last reload failed, and the old process is still serving with its configuration: %s", s.ReloadFault)
	}
}

// boundWarnPercent is the percentage of a limit above which its usage is reported.
const boundWarnPercent = 80

// boundResources says what each of the proxy's limits applies to, by proxy.Bound.Name.
var boundResources = map[string]string{
	"clients":       "clients",
	"files":         "open files",
	"waiting_bytes": "bytes of waiting commands",
	"unread_bytes":  "bytes of unread replies",
	"session_bytes": "bytes of client state",
}

// checkBounds reports limits that are reached or nearly reached.
func (s Snapshot) checkBounds(l *troubleList) {
	limitName := "limits.max_clients or the open file limit"
	for _, b := range s.Proxy.Bounds {
		if b.Name == "clients" && b.Key == "LimitNOFILE" {
			limitName = "the open file limit (LimitNOFILE=, ulimit -Hn)"
			l.add("files-few", "", "", "%s allows only %s, fewer than limits.max_clients; raise that limit, or lower max_clients", limitName, plural.Count(b.Limit, "client"))
		}
	}
	if s.TurnedAway > 0 {
		l.add("clients-turned-away", "", "", "holdfast recently rejected %s because %s was reached; raise the limit, or look for applications that leak connections", plural.Count(s.TurnedAway, "client"), limitName).
			withCommand("holdfast clients")
	}
	if s.LostLines > 0 {
		l.add("log-dropped", "", "", "holdfast recently dropped %s because stderr was not read fast enough; check the program that reads it, or raise log.level", plural.Count(s.LostLines, "log line"))
	}
	for _, b := range s.Proxy.Bounds {
		if b.Limit > 0 && 100*b.Used > boundWarnPercent*b.Limit {
			l.add("bound-near", "", b.Name, "more than %d%% of the limit of %d %s (%s) is in use; raise the limit before clients are refused or disconnected",
				boundWarnPercent, b.Limit, cmp.Or(boundResources[b.Name], b.Name), b.Key)
		}
	}
}

// checkListeners reports listeners that are not bound.
func (s Snapshot) checkListeners(l *troubleList) {
	for _, listener := range s.Proxy.Listeners {
		switch {
		case listener.Bound || s.Proxy.Draining:
		case listener.Error != "":
			addUnbound(l, listener.Master, listener.Address, listener.Role, listener.Error).markUnready()
		default:
			l.add("listener-unbound", listener.Master, listener.Address, "listener %s is not bound yet", listener.Address).markUnready()
		}
	}
}

func addUnbound(l *troubleList, master, address string, role config.Role, reason string) *Trouble {
	return l.add("listener-unbound", master, address, "listener %s is not bound: %s; free the address, or choose another with %s", address, reason, addressSettings(role)).withCommand("ss -ltnp")
}

// addressSettings names the ways to set the address of a listener.
func addressSettings(role config.Role) string {
	if role == config.RoleSentinel {
		return "--sentinel-listen, HOLDFAST_SENTINEL_LISTEN or listeners[].address"
	}
	return "--listen, HOLDFAST_LISTEN or listeners[].address"
}
