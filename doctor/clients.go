package doctor

import "time"

// checkProcess reports troubles of the holdfast process itself.
func (s Snapshot) checkProcess(l *troubleList) {
	if s.Proxy.Draining {
		l.add("draining", "", "", "draining").markUnready()
	}
	if s.ReloadFault != "" {
		l.add("reload-failed", "", "", "the last reload changed nothing, because the new process could not take over: %s", s.ReloadFault)
	}
}

// boundWarnPercent is the percentage of a limit above which its usage is reported.
const boundWarnPercent = 80

// checkBounds reports limits that are reached or nearly reached.
func (s Snapshot) checkBounds(l *troubleList) {
	limitName := "limits.max_clients or the limit of open files"
	for _, b := range s.Proxy.Bounds {
		if b.Name == "clients" && b.Key == "LimitNOFILE" {
			limitName = "the limit of open files (LimitNOFILE=, ulimit -Hn)"
			l.add("files-few", "", "", "%s allows only %d clients, fewer than limits.max_clients; raise that limit, or lower max_clients", limitName, b.Limit)
		}
	}
	if s.TurnedAway > 0 {
		l.add("clients-turned-away", "", "", "%d clients were turned away recently, because %s is reached: raise it, or look for clients that leave connections open", s.TurnedAway, limitName).
			withCommand("holdfast clients")
	}
	if s.LostLines > 0 {
		l.add("log-dropped", "", "", "%d lines of the log were dropped recently, because stderr is not read fast enough: check the program that reads it, or raise log.level", s.LostLines)
	}
	for _, b := range s.Proxy.Bounds {
		if b.Limit > 0 && 100*b.Used > boundWarnPercent*b.Limit {
			l.add("bound-near", "", b.Name, "%s: more than %d %% of the %d that %s allows are in use: raise the limit before clients are refused or closed", b.Name, boundWarnPercent, b.Limit, b.Key)
		}
	}
}

// checkListeners reports listeners that are not bound.
func (s Snapshot) checkListeners(l *troubleList) {
	for _, listener := range s.Proxy.Listeners {
		switch {
		case listener.Bound || s.Proxy.Draining:
		case listener.Error != "":
			l.add("listener-unbound", listener.Master, listener.Address, "listener %s is not bound: %s", listener.Address, listener.Error).withCommand("ss -ltnp").markUnready()
		default:
			l.add("listener-unbound", listener.Master, listener.Address, "listener %s is not bound yet", listener.Address).markUnready()
		}
	}
}

// checkCertificates checks the listeners' certificates and holdfast's client certificates.
func (s Snapshot) checkCertificates(l *troubleList) {
	for _, listener := range s.Proxy.Listeners {
		if listener.TLS != nil {
			s.checkCertificate(l, listener.Address, "listener "+listener.Address+": its", listener.TLS.Expires, listener.TLS.Fault)
		}
	}
	for _, c := range s.Sentinel.Certificates {
		s.checkCertificate(l, c.Key, c.Key+": holdfast's own", c.Expires, c.Fault)
	}
}

// expiryWarnPeriod is how long before its expiry a certificate is reported.
const expiryWarnPeriod = 7 * 24 * time.Hour

func (s Snapshot) checkCertificate(l *troubleList, about, subject string, expires time.Time, loadErr string) {
	expiry := expires.UTC().Format("2006-01-02 15:04 MST")
	switch left := expires.Sub(s.Now); {
	case expires.IsZero():
	case left <= 0:
		l.add("certificate-expired", "", about, "%s TLS certificate expired at %s; replace the file, which holdfast reads without a restart", subject, expiry)
	case left < expiryWarnPeriod:
		l.add("certificate-expires", "", about, "%s TLS certificate expires at %s; replace the file, which holdfast reads without a restart", subject, expiry)
	}
	if loadErr != "" {
		l.add("certificate-unusable", "", about, "%s TLS certificate was replaced by one that cannot be used, so the previous one stays in use: %s", subject, loadErr)
	}
}
