package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast/handover"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// legacy is what a predecessor hands over before this process can serve.
type legacy struct {
	line          *handover.Line
	sockets       map[string]*os.File
	masters       map[string]masterState
	introductions map[string]proxy.Introduction
	scripts       map[string][]string
}

// masterState is the payload of sayReplicas for one master. Release 8f31a87 knows only the Choice,
// and treats an empty one like a missing one.
type masterState struct {
	sentinel.Choice
	Lineage sentinel.Lineage `json:"Lineage,omitzero"`
	Cursors proxy.Cursors    `json:"Cursors,omitzero"`
}

// masterStates returns the state of each master, by name.
func masterStates(group *sentinel.Group, p *proxy.Proxy) map[string]masterState {
	all, choices := map[string]masterState{}, group.Choices()
	for name, lineage := range group.Lineages() {
		all[name] = masterState{Choice: choices[name], Lineage: lineage}
	}
	for name, cursors := range p.Cursors() { // a master's replicas have a name of their own here
		state := all[name]
		state.Cursors = cursors
		all[name] = state
	}
	return all
}

// proofTime is how long a successor tries to prove the masters before it reports which ones it
// could not prove.
var proofTime = 10 * time.Second // tests shorten it

// inherit receives what a predecessor hands over; nil if there is none.
func inherit() (*legacy, error) {
	if os.Getenv(asSuccessor) == "" {
		return nil, nil
	}
	os.Unsetenv(asSuccessor)
	syscall.CloseOnExec(successorFD)
	line, err := handover.Open(os.NewFile(successorFD, "predecessor"))
	if err != nil {
		return nil, err
	}
	line.Within(exchangeTime)
	l := &legacy{line: line, sockets: map[string]*os.File{}}
	for {
		f, err := line.Receive()
		if err != nil {
			return nil, err
		}
		switch f.Kind {
		case saySocket:
			if len(f.Files) == 1 {
				l.sockets[string(f.Payload)] = os.NewFile(uintptr(f.Files[0]), string(f.Payload))
			}
		case sayReplicas:
			err = json.Unmarshal(f.Payload, &l.masters)
		case sayIntroductions:
			err = json.Unmarshal(f.Payload, &l.introductions)
		case sayScripts:
			return l, json.Unmarshal(f.Payload, &l.scripts)
		}
		if err != nil {
			return nil, err
		}
	}
}

// giveUp tells the predecessor, if there is one, why this process ends without having served.
func (l *legacy) giveUp(why error) {
	if l != nil {
		_ = l.line.Send(handover.Frame{Kind: sayWhy, Payload: []byte(strings.ReplaceAll(why.Error(), "\n", "; "))}) // the log has it, too
	}
}

// furnish gives the listeners and the health server their sockets, the proxy the scripts of its
// clients, and the group the state of the masters. It fails if a new address cannot be bound.
func (l *legacy) furnish(ctx context.Context, group *sentinel.Group, p *proxy.Proxy, h *health.Server, web string) error {
	if l == nil {
		return nil
	}
	h.Inherit(l.sockets[webSocket+web])
	delete(l.sockets, webSocket+web)
	p.Inherit(l.sockets)
	p.Learn(l.scripts)
	p.Recall(l.introductions)
	choices, lineages, cursors := map[string]sentinel.Choice{}, map[string]sentinel.Lineage{}, map[string]proxy.Cursors{}
	for name, m := range l.masters {
		choices[name], lineages[name], cursors[name] = m.Choice, m.Lineage, m.Cursors
	}
	p.InheritCursors(cursors)
	group.Inherit(choices)
	group.InheritLineages(lineages)
	for _, f := range l.sockets {
		f.Close() // its listener no longer exists
	}
	return p.Bind(ctx, slices.Collect(maps.Keys(l.sockets)))
}

// awaitTurn reports that this process is ready, and returns when it may serve.
func (h house) awaitTurn(ctx context.Context) error {
	for end := time.Now().Add(proofTime); h.proving() && time.Now().Before(end) && ctx.Err() == nil; {
		time.Sleep(10 * time.Millisecond)
	}
	line := h.legacy.line
	line.Within(exchangeTime)
	if err := line.Send(handover.Frame{Kind: sayReady, Payload: formatUnproven(h.unproven())}); err != nil {
		return err
	}
	turn, err := line.Receive()
	if err == nil {
		h.routers.Inherit(parseRouters(turn.Payload))
	}
	return err
}

// proving reports whether a master is not proven yet. Waiting does not help one that is refused.
func (h house) proving() bool {
	open := h.unproven()
	for _, m := range h.group.Stats().Masters {
		if m.Refused {
			delete(open, m.View.Name)
		}
	}
	return len(open) > 0
}

// adopt reports that this process serves, and takes over its predecessor's clients until the
// predecessor ends. When owning has ended, this process is about to drain and accepts no more.
func (h house) adopt(ctx, owning context.Context) {
	defer close(h.adopted)
	defer h.leftAlone()
	line := h.legacy.line
	defer line.Close()
	stop := context.AfterFunc(ctx, func() { line.Close() })
	defer stop()
	line.Within(0)
	h.proxy.Ready(ctx)
	began, come := time.Now(), arrivals{pending: h.arriving}
	err := line.Send(handover.Frame{Kind: sayServing})
	for err == nil {
		var f handover.Frame
		if f, err = line.Receive(); err != nil {
			break
		}
		switch f.Kind {
		case sayYours:
			if come.goOn(); len(f.Payload) > 0 {
				h.leftAlone()
			}
			continue
		case sayAccount:
			h.leftAlone() // a predecessor of an older version has not said it before
			h.last.cameOff(f.Payload)
			continue
		}
		answer := sayTaken
		if why := come.accept(owning, h.proxy, f); why != nil {
			h.log.Warn().Str("reason", why.Error()).Msg("a client stays with the previous process")
			answer = sayRefused
		}
		err = line.Send(handover.Frame{Kind: answer})
	}
	come.drop()
	if !errors.Is(err, io.EOF) && ctx.Err() == nil {
		h.log.Error().Err(err).Msg("the other clients stay with the previous process")
	}
	h.log.Info().Int("clients", come.clients).Str("after", time.Since(began).Round(time.Millisecond).String()).Msg("took over from the previous process")
}

// arrivals are clients that can continue here. They still belong to the predecessor until it
// confirms the handover: if the answer came too late, the predecessor has continued to serve
// them.
type arrivals struct {
	frames  []handover.Frame
	goOns   []func() error
	pending *sync.Mutex // held while there are any
	clients int         // how many have continued here
}

func (a *arrivals) accept(owning context.Context, p *proxy.Proxy, f handover.Frame) error {
	goOn, err := p.Accept(proxy.Client{Files: f.Files, Form: f.Payload})
	if err == nil && !p.CanInherit(a.files()+len(f.Files)) {
		err = errors.New("the limit of open files is reached")
	}
	if err == nil && len(a.frames) == 0 {
		a.pending.Lock()
		if err = owning.Err(); err != nil {
			a.pending.Unlock()
			err = errors.New("this process drains")
		}
	}
	if err != nil {
		f.Drop()
		return err
	}
	a.frames, a.goOns = append(a.frames, f), append(a.goOns, goOn)
	return nil
}

// files returns how many descriptors they have.
func (a *arrivals) files() (n int) {
	for _, f := range a.frames {
		n += len(f.Files)
	}
	return n
}

func (a *arrivals) goOn() {
	for i, goOn := range a.goOns {
		if goOn() != nil {
			a.frames[i].Drop()
		}
	}
	a.clients += len(a.goOns)
	a.settled()
}

func (a *arrivals) drop() {
	for _, f := range a.frames {
		f.Drop()
	}
	a.settled()
}

func (a *arrivals) settled() {
	if len(a.frames) > 0 {
		a.pending.Unlock()
	}
	a.frames, a.goOns = nil, nil
}
