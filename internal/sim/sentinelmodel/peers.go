package sentinelmodel

import (
	"fmt"
	"strconv"
	"time"
)

// peer is one Sentinel's view of another.
type peer struct {
	sentinel *Sentinel
	link
	seesMasterDown bool
	askedAt        time.Duration // when it last replied about the master
	votedEpoch     uint64        // the last epoch in which it voted for this Sentinel
	helloPending   bool
	forgotten      bool          // until its next hello
	nextHelloAt    time.Duration // while it is forgotten
}

func (s *Sentinel) talksTo(other *Sentinel) bool {
	return !s.removed && !other.removed && s.Responsive() && other.Responsive() && s.Host.Reaches(other.Host)
}

// monitorPeer does the periodic work for another Sentinel.
func (s *Sentinel) monitorPeer(p *peer) {
	other := p.sentinel
	// Only a hello with news is sent, because the others have no effect.
	if !p.helloPending && (s.configEpoch > other.configEpoch || s.currentEpoch > other.currentEpoch) && s.talksTo(other) {
		s.sendHello(p)
	}
	if p.forgotten {
		s.discoverPeer(p)
		return
	}
	replies := s.ping(&p.link, s.Host.Reaches(other.Host), other.running, other.Responsive())
	if name := s.updateDown(&p.link, false); name != "" {
		s.publish(name, s.describePeer(other))
	}
	if s.since(p.askedAt) > s.periods(5) {
		p.seesMasterDown = false
	}
	if replies && s.master.down && !s.tilt && s.since(p.askedAt) >= s.opts.Period {
		s.ask(p)
	}
}

// ask is SENTINEL IS-MASTER-DOWN-BY-ADDR. During a failover, it also requests a vote.
func (s *Sentinel) ask(p *peer) {
	other := p.sentinel
	sameMaster := !other.removed && other.master.server == s.master.server
	p.askedAt, p.seesMasterDown = s.net.Now(), sameMaster && other.master.down && !other.tilt
	if f := s.failover; f != nil && sameMaster && other.vote(s, f.Epoch) {
		p.votedEpoch = f.Epoch
	}
}

// vote reports whether the Sentinel's vote in an epoch goes to the candidate.
func (s *Sentinel) vote(candidate *Sentinel, epoch uint64) bool {
	s.raiseEpoch(epoch)
	if s.votedEpoch < epoch && s.currentEpoch == epoch {
		s.votedFor, s.votedEpoch = candidate, epoch
		s.publish("+vote-for-leader", candidate.id+" "+strconv.FormatUint(epoch, 10))
		if candidate != s {
			s.postponeAttempt()
		}
	}
	return s.votedFor == candidate && s.votedEpoch == epoch
}

func (s *Sentinel) raiseEpoch(epoch uint64) {
	if epoch > s.currentEpoch {
		s.currentEpoch = epoch
		s.publish("+new-epoch", strconv.FormatUint(epoch, 10))
	}
}

// countPeers returns how many Sentinels match, counting this one as a match.
func (s *Sentinel) countPeers(match func(*peer) bool) int {
	n := 1
	for _, p := range s.peers {
		if !p.forgotten && match(p) {
			n++
		}
	}
	return n
}

func (s *Sentinel) numKnown() int { return s.countPeers(func(*peer) bool { return true }) }

func (s *Sentinel) majority() int { return s.numKnown()/2 + 1 }

func (s *Sentinel) checkObjectivelyDown() {
	agreeing := s.countPeers(func(p *peer) bool { return p.seesMasterDown })
	down := s.master.down && agreeing >= s.opts.Quorum
	switch {
	case down && !s.objectivelyDown:
		s.publish("+odown", fmt.Sprintf("%s #quorum %d/%d", s.describe(s.master), agreeing, s.opts.Quorum))
	case !down && s.objectivelyDown:
		s.event("-odown", s.master)
	}
	s.objectivelyDown = down
}

// sendHello passes on the configuration and the current epoch, usually after one tick.
func (s *Sentinel) sendHello(p *peer) {
	delay := min(s.rand.Between(minTick, maxTick), s.opts.HelloDelay)
	if s.rand.OneIn(4) {
		delay = s.rand.Between(0, s.opts.HelloDelay)
	}
	p.helloPending = true
	s.net.After(delay, func() {
		if p.helloPending = false; s.talksTo(p.sentinel) {
			p.sentinel.receiveHello(s)
		}
	})
}

func (s *Sentinel) receiveHello(from *Sentinel) {
	s.raiseEpoch(from.currentEpoch)
	if from.configEpoch <= s.configEpoch {
		return
	}
	s.configEpoch = from.configEpoch
	if master := from.announcedMaster(); master != s.master.server {
		s.publish("+config-update-from", s.describePeer(from))
		s.switchMaster(master)
	} else if master != s.announcedMaster() {
		s.resetView(master).end() // its own failover is overtaken
	}
}
