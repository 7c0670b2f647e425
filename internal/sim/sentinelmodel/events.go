package sentinelmodel

import (
	"path"
	"time"
)

// DelayEvents makes the Sentinel's further output to subscribers late by d. The order is kept.
func (s *Sentinel) DelayEvents(d time.Duration) { s.eventDelay = d }

// event publishes an event about a node.
func (s *Sentinel) event(name string, in *instance) { s.publish(name, s.describe(in)) }

func (s *Sentinel) publish(name, payload string) {
	if s.net.Tracing() && name != "+slave" {
		s.net.Logf(s.Host.Name, "%s %s", name, payload)
	}
	for _, c := range s.conns {
		for _, pattern := range c.patterns {
			if ok, _ := path.Match(pattern, name); ok {
				c.send(appendStrings(nil, "pmessage", pattern, name, payload))
			}
		}
	}
}

func (s *Sentinel) describe(in *instance) string {
	if in == s.master {
		return "master " + s.describeMaster()
	}
	return "slave " + in.addr + " " + in.ip + " " + in.port + " @ " + s.describeMaster()
}

func (s *Sentinel) describePeer(other *Sentinel) string {
	return "sentinel " + other.id + " " + other.ip + " " + other.port + " @ " + s.describeMaster()
}

func (s *Sentinel) describeMaster() string {
	return s.opts.Name + " " + s.master.ip + " " + s.master.port
}

func roleName(master bool) string {
	if master {
		return "master"
	}
	return "slave"
}
