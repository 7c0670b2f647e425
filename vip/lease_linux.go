package vip

import (
	"errors"
	"net/netip"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// lease keeps the addresses on the interface with a short lifetime, which is refreshed before each
// advert. A killed or frozen master thus loses the addresses before another router adds them, and
// no process has to remove them.
//
// A backup waits at least three advert intervals before it takes over. The kernel counts the
// lifetime in whole seconds and removes an address up to a second late. So the lifetime plus one
// second must be at most three intervals. If the interval is too short for that, both routers may
// have the addresses for the remaining time.
//
// The lease is never refreshed without an advert. Otherwise the addresses would stay longer than
// the backups expect.
type lease struct {
	link     *link
	interval time.Duration // advert interval
	lifetime time.Duration

	active          bool
	refreshedAt     time.Duration // as returned by sinceBoot
	refreshedAtWall time.Time     // refreshedAt as wall-clock time
	maxLateness     time.Duration // longest delay of a refresh
	stalls          int
}

func newLease(l *link, interval time.Duration) *lease {
	lifetime := (3*interval - time.Second).Truncate(time.Second)
	return &lease{link: l, interval: interval, lifetime: max(lifetime, time.Second)}
}

// lockPriorityThread locks the goroutine to its own thread, so that lease refreshes do not wait for
// other goroutines' system calls, and raises the thread's priority above those that serve clients.
// Without CAP_SYS_NICE the kernel refuses the priority. That is not an error: a busy machine then
// refreshes the lease a few tenths of a second late, which maxLateness shows.
func lockPriorityThread() {
	runtime.LockOSThread() // never unlocked: the thread exits with the goroutine
	_ = unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), -10)
}

// sinceBoot returns the time since boot. Unlike time.Now, it includes the time for which the
// machine was suspended.
func sinceBoot() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic("vip: CLOCK_BOOTTIME: " + err.Error()) // Linux has had it since 2.6.39
	}
	return time.Duration(t.Nano())
}

// stallError reports that the lease was not refreshed within its lifetime.
type stallError struct{ gap time.Duration }

func (e stallError) Error() string {
	return "the process stalled for " + e.gap.Round(time.Millisecond).String() + ", longer than the address lease"
}

// acquire adds the addresses and starts the lease.
func (l *lease) acquire() error {
	l.active = true
	return l.renew(sinceBoot())
}

// refresh extends the lease by another lifetime, unless it may have expired: the kernel would then
// add the addresses again, although another router may be master by now. The age is checked again
// afterwards, because the process may have been frozen in between.
func (l *lease) refresh() error {
	if !l.active {
		return errors.New("renew address lease: no active lease")
	}
	now := sinceBoot()
	gap := now - l.refreshedAt
	l.maxLateness = max(l.maxLateness, gap-l.interval)
	if gap > l.lifetime {
		return l.recordStall(gap)
	}
	before := l.refreshedAt
	if err := l.renew(now); err != nil {
		return err
	}
	if gap = sinceBoot() - before; gap > l.lifetime {
		return l.recordStall(gap)
	}
	return nil
}

func (l *lease) recordStall(gap time.Duration) error {
	l.stalls++
	return stallError{gap}
}

// renew resets the lifetime of the addresses. now must be read before the call, so that the
// kernel's lease never expires before the recorded one.
func (l *lease) renew(now time.Duration) error {
	if err := l.link.addAddrs(l.lifetime); err != nil {
		return err
	}
	l.refreshedAt, l.refreshedAtWall = now, time.Now()
	return nil
}

// release ends the lease and removes the addresses. It returns those that were still on the
// interface.
func (l *lease) release() ([]netip.Addr, error) {
	l.active = false
	return l.link.removeAddrs()
}

func (l *lease) stats() Lease {
	return Lease{
		Held: l.active, Lifetime: Seconds(l.lifetime.Seconds()), Refreshed: l.refreshedAtWall,
		LatenessMax: Seconds(l.maxLateness.Seconds()), Slept: l.stalls,
	}
}
