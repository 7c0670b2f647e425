package doctor

import "time"

// process reports troubles of the process itself.
func (s Snapshot) process(l *list) {
	if s.Proxy.Draining {
		l.say("draining", "", "", "draining").unready()
	}
	if s.ReloadFault != "" {
		l.say("reload-failed", "", "", "the last reload changed nothing, because the new process could not take over: %s", s.ReloadFault)
	}
}

// nearly is the percentage of a limit from which on its use is reported.
const nearly = 80

// bounds reports limits that are reached or nearly so.
func (s Snapshot) bounds(l *list) {
	reached := "limits.max_clients or the limit of open files"
	for _, b := range s.Proxy.Bounds {
		if b.Name == "clients" && b.Key == "LimitNOFILE" {
			reached = "the limit of open files (LimitNOFILE=, ulimit -Hn)"
			l.say("files-few", "", "", "%s allows only %d clients, fewer than limits.max_clients; raise that limit, or lower max_clients", reached, b.Limit)
		}
	}
	if s.TurnedAway > 0 {
		l.say("clients-turned-away", "", "", "%d clients were turned away recently, because %s is reached: raise it, or look for clients that leave connections open", s.TurnedAway, reached).
			mend("holdfast clients")
	}
	if s.LostLines > 0 {
		l.say("log-dropped", "", "", "%d lines of the log were dropped recently, because stderr is not read fast enough: check the program that reads it, or raise log.level", s.LostLines)
	}
	for _, b := range s.Proxy.Bounds {
		if b.Limit > 0 && 100*b.Used > nearly*b.Limit {
			l.say("bound-near", "", b.Name, "%s: more than %d %% of the %d that %s allows are in use: raise the limit before clients are refused or closed", b.Name, nearly, b.Limit, b.Key)
		}
	}
}

// listeners reports listeners that do not accept clients.
func (s Snapshot) listeners(l *list) {
	for _, on := range s.Proxy.Listeners {
		switch {
		case on.Bound || s.Proxy.Draining:
		case on.Error != "":
			l.say("listener-unbound", on.Master, on.Address, "listener %s is not bound: %s", on.Address, on.Error).mend("ss -ltnp").unready()
		default:
			l.say("listener-unbound", on.Master, on.Address, "listener %s is not bound yet", on.Address).unready()
		}
	}
}

// certificates checks those of listeners, and holdfast's own.
func (s Snapshot) certificates(l *list) {
	for _, on := range s.Proxy.Listeners {
		if on.TLS != nil {
			s.certificate(l, on.Address, "listener "+on.Address+": its", on.TLS.Expires, on.TLS.Fault)
		}
	}
	for _, c := range s.Sentinel.Certificates {
		s.certificate(l, c.Key, c.Key+": holdfast's own", c.Expires, c.Fault)
	}
}

// expiresSoon is how long before its expiry a certificate should have been renewed.
const expiresSoon = 7 * 24 * time.Hour

func (s Snapshot) certificate(l *list, about, whose string, expires time.Time, fault string) {
	end := expires.UTC().Format("2006-01-02 15:04 MST")
	switch left := expires.Sub(s.Now); {
	case expires.IsZero():
	case left <= 0:
		l.say("certificate-expired", "", about, "%s TLS certificate expired at %s; replace the file, which holdfast reads without a restart", whose, end)
	case left < expiresSoon:
		l.say("certificate-expires", "", about, "%s TLS certificate expires at %s; replace the file, which holdfast reads without a restart", whose, end)
	}
	if fault != "" {
		l.say("certificate-unusable", "", about, "%s TLS certificate was replaced by one that cannot be used, so the previous one stays in use: %s", whose, fault)
	}
}
