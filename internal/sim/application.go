//go:build sim

package sim

import (
	"fmt"
	"time"

	"holdfast/internal/sim/simnet"
)

// application keeps one connection to a listener busy, and reconnects when it is closed. Like most
// libraries, it ignores errors and never retries.
type application struct {
	w        *world
	rand     *simnet.Rand
	name     string
	holdfast *holdfast
	listener int

	operations []operation
	thinkTime  time.Duration // the longest pause between two pipelines
	timeout    time.Duration // after which it closes its connection; 0 for none
	async      bool          // it sends more before it has the replies
	leaveOneIn int           // how rarely it leaves after sending a pipeline
	pauseOneIn int           // how rarely it stops reading

	connections int
	client      *client // nil while it reconnects
	plan        *plan
	timer       *simnet.Timer // for the next step
}

const maxAsyncCommands = 24

func (w *world) startClients() {
	for i := range w.settings.clients {
		r := w.net.Rand(fmt.Sprint("application ", i))
		app := &application{w: w, rand: r, name: fmt.Sprint("app", i+1), holdfast: simnet.Pick(r, w.holdfasts...), listener: r.IntN(len(w.listeners)),
			operations: w.chooseOperations(r), thinkTime: simnet.Pick(r, 100*ms, 400*ms, 400*ms, 2*time.Second), async: r.OneIn(4),
			leaveOneIn: simnet.Pick(r, 0, 0, 8, 40), pauseOneIn: simnet.Pick(r, 0, 0, 0, 15)}
		if w.slowReaders {
			app.pauseOneIn, app.thinkTime = 2, 100*ms
		}
		if w.impatient || r.OneIn(6) {
			app.timeout = r.Between(100*ms, 1500*ms)
		}
		w.applications = append(w.applications, app)
		w.net.After(r.Between(0, 300*ms), app.connect)
	}
	if w.other != nil {
		w.other.startClients()
	}
}

// hurryClients makes the clients send more for a while, so that faults meet commands in flight.
func (w *world) hurryClients(d time.Duration) {
	w.busyUntil = max(w.busyUntil, w.net.Now()+d)
	for _, app := range w.applications {
		if app.client != nil && len(app.client.pending) == 0 {
			app.think()
		}
	}
}

func (app *application) connect() {
	if app.w.shuttingDown {
		return
	}
	app.connections++
	app.w.connect(fmt.Sprint(app.name, ".", app.connections), app.holdfast, app.listener, func(c *client) {
		app.client, app.plan = c, newPlan(c, app.rand, app.name)
		c.onIdle = app.think
		c.onClosed = func() {
			app.client = nil
			app.timer.Stop()
			app.w.net.After(app.rand.Between(0, 200*ms), app.connect)
		}
		app.plan.handshake()
		app.step()
	})
}

// think schedules the next step.
func (app *application) think() {
	longest := app.thinkTime
	switch {
	case app.rand.OneIn(3):
		longest = ms
	case app.w.net.Now() < app.w.busyUntil:
		longest = 60 * ms
	}
	app.timer.Stop()
	app.timer = app.w.net.After(app.rand.Between(0, longest), app.step)
}

// step sends a pipeline.
func (app *application) step() {
	c, r, w := app.client, app.rand, app.w
	if c.unauthenticated && len(app.plan.commands)+len(c.pending) == 0 { // its command has expired
		c.close()
	}
	if c.withheld > 0 && len(c.pending) == 0 && !c.left { // an early error has come, so no reply will start the next step
		app.timer = w.net.After(sampleInterval, app.step)
	}
	if c.left || c.withheld > 0 || w.shuttingDown || len(c.pending) > maxAsyncCommands {
		return
	}
	if len(app.plan.commands) == 0 && !w.winding && !c.unauthenticated {
		for range 1 + r.IntN(3) {
			simnet.Pick(r, app.operations...)(app.plan)
		}
	}
	count := len(app.plan.commands)
	if count > 1 && r.OneIn(4) && !w.winding { // leaves a transaction open, or a login without a command
		count = 1 + r.IntN(count)
	}
	for _, cmd := range app.plan.take(count) {
		c.issue(cmd)
	}
	if len(c.out) > 1 && r.OneIn(8) && !w.winding {
		c.flushInTwoParts(1+r.IntN(len(c.out)-1), r.Between(0, simnet.Pick(r, 5*ms, 500*ms)))
	}
	c.flush()
	if w.winding {
		return
	}
	if n := len(c.pending); app.timeout > 0 && n > 0 {
		last := c.pending[n-1]
		w.net.After(app.timeout, func() {
			if last.answeredAt == 0 && !c.left && !w.winding {
				w.count("clients that timed out")
				c.close()
			}
		})
	}
	if r.OneIn(app.pauseOneIn) {
		c.pause(r.Between(0, 1500*ms))
	}
	if r.OneIn(app.leaveOneIn) {
		leave := simnet.Pick(r, c.close, c.close, c.reset, c.closeWrite)
		w.net.After(simnet.Pick(r, 0, r.Between(0, ms), r.Between(0, 200*ms)), func() {
			if !c.left {
				w.count("clients that left")
				leave()
			}
		})
	}
	if app.async || len(c.pending) == 0 {
		app.think()
	}
}
