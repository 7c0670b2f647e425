package daemon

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
	"holdfast/proxy"
	"holdfast/sentinel"
)

// Predecessor contains the connection to the old process and the state that it sends before this
// process starts serving.
type Predecessor struct {
	conn        *handover.Line
	sockets     map[string]*os.File
	masters     map[string]masterState
	serverInfos map[string]proxy.ServerInfo
	scripts     map[string][]string
}

// masterStates returns the state of each master, by name. stats determines which are unverified.
func (srv *server) masterStates(stats sentinel.Stats) map[string]masterState {
	group, p := srv.group, srv.proxy
	states, choices := map[string]masterState{}, group.Choices()
	for name, lineage := range group.Lineages() {
		states[name] = masterState{Choice: choices[name], Lineage: lineage, Loss: group.Tracker(name).Ledger().State()}
	}
	for name, cursors := range p.Cursors() { // the replicas of a master are listed under a separate name
		state := states[name]
		state.Cursors = cursors
		states[name] = state
	}
	for name, clocks := range p.Clocks() {
		state := states[name]
		state.Clocks = clocks
		states[name] = state
	}
	for name, scripts := range p.ExportScripts(false) {
		state := states[name]
		state.Scripts = scripts
		states[name] = state
	}
	for name := range unverifiedMasters(srv.cfg, stats) {
		// Only this process can follow a failover that it has seen begin, so it keeps its clients
		// until the end.
		if m := findMaster(stats, name); !isFailingOver(m) {
			state := states[name]
			state.Unverified, state.Unserved = true, !m.View.Serving()
			states[name] = state
		}
	}
	states[processKey] = masterState{Past: srv.exportPast()}
	return states
}

// ReceivePredecessor receives the sockets and state of the predecessor. It returns nil if this
// process was not started by a reload.
func ReceivePredecessor() (*Predecessor, error) {
	if os.Getenv(successorEnvVar) == "" {
		return nil, nil
	}
	os.Unsetenv(successorEnvVar)
	syscall.CloseOnExec(predecessorFD)
	conn, err := handover.Open(os.NewFile(predecessorFD, "predecessor"))
	if err != nil {
		return nil, err
	}
	conn.SetTimeout(StartTimeout) // the scripts can take seconds to encode and decode
	prev := &Predecessor{conn: conn, sockets: map[string]*os.File{}}
	for {
		f, err := conn.Receive()
		if err != nil {
			return nil, err
		}
		switch f.Kind {
		case msgSocket:
			if len(f.Files) == 1 {
				prev.sockets[string(f.Payload)] = os.NewFile(uintptr(f.Files[0]), string(f.Payload))
			}
		case msgMasterStates:
			err = json.Unmarshal(f.Payload, &prev.masters)
		case msgServerInfos:
			err = json.Unmarshal(f.Payload, &prev.serverInfos)
		case msgScripts:
			return prev, json.Unmarshal(f.Payload, &prev.scripts)
		}
		if err != nil {
			return nil, err
		}
	}
}

// ReportFailure sends the predecessor, if there is one, the reason why this process exits without
// having served.
func (prev *Predecessor) ReportFailure(reason error) {
	if prev != nil {
		_ = prev.conn.Send(handover.Frame{Kind: msgFailure, Payload: []byte(strings.ReplaceAll(reason.Error(), "\n", "; "))}) // the reason is also in the log
	}
}

// applyInheritedState passes the inherited sockets to the listeners and the health server, the client
// scripts to the proxy, and the master states to the Sentinel group. It fails if a new address
// cannot be bound.
func (srv *server) applyInheritedState(ctx context.Context) error {
	prev, p, healthKey := srv.predecessor, srv.proxy, healthSocketPrefix+srv.cfg.Health.Address
	srv.health.Inherit(prev.sockets[healthKey])
	delete(prev.sockets, healthKey)
	srv.networksFile.Store(prev.sockets[networksFileName])
	delete(prev.sockets, networksFileName)
	p.Inherit(prev.sockets)
	p.InheritServerInfos(prev.serverInfos)
	past := prev.masters[processKey].Past
	delete(prev.masters, processKey)
	choices, lineages, cursors := map[string]sentinel.Choice{}, map[string]sentinel.Lineage{}, map[string]proxy.Cursors{}
	for name, m := range prev.masters {
		choices[name], lineages[name], cursors[name] = m.Choice, m.Lineage, m.Cursors
		if t := srv.group.Tracker(name); t != nil {
			t.Ledger().Inherit(m.Loss)
		}
		p.InheritClocks(map[string]proxy.Clocks{name: m.Clocks})
		p.ImportScripts(map[string][]proxy.Script{name: m.Scripts})
		m.Scripts = nil // they may be large
		prev.masters[name] = m
	}
	p.InheritScripts(prev.scripts)
	prev.scripts = nil
	p.InheritCursors(cursors)
	srv.group.Inherit(choices)
	srv.group.InheritLineages(lineages)
	srv.inheritPast(past)
	for _, f := range prev.sockets {
		f.Close() // its listener was removed from the configuration
	}
	return p.Bind(ctx, slices.Collect(maps.Keys(prev.sockets)))
}

// awaitTakeover sends msgReady and waits until the predecessor allows this process to serve.
func (srv *server) awaitTakeover(ctx context.Context) error {
	unverified := srv.awaitMasters(ctx)
	conn := srv.predecessor.conn
	conn.SetTimeout(ReplyTimeout)
	if err := conn.Send(handover.Frame{Kind: msgReady, Payload: formatUnverified(unverified)}); err != nil {
		return err
	}
	frame, err := conn.Receive()
	if err == nil {
		srv.routers.Inherit(parseRouters(frame.Payload))
	}
	return err
}

// adoptClients sends msgServing and takes over clients until the predecessor closes the connection.
// Once vipCtx is done, this process is about to drain and refuses further clients.
func (srv *server) adoptClients(ctx, vipCtx context.Context) {
	defer srv.adopting.Store(false)
	defer srv.markTakenOver()
	conn := srv.predecessor.conn
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	conn.SetTimeout(0)
	srv.proxy.Ready(ctx)
	start, incoming := time.Now(), incomingClients{adoptionMu: &srv.adoptionMu}
	err := conn.Send(handover.Frame{Kind: msgServing})
	for err == nil {
		var f handover.Frame
		if f, err = conn.Receive(); err != nil {
			break
		}
		switch f.Kind {
		case msgCommit:
			incoming.finish(true)
			if len(f.Payload) > 0 {
				srv.publishNetworks()
				srv.markTakenOver()
			}
			continue
		case msgSummary:
			srv.markTakenOver() // an older release does not send commitAll first
			var summary handoverSummary
			if json.Unmarshal(f.Payload, &summary) == nil {
				srv.proxy.ImportScripts(summary.Scripts)
			}
			srv.completePast(ctx, summary.Past)
			srv.lastReload.recordSuccess(f.Payload)
			continue
		}
		replyKind := msgClientAccepted
		if reason := incoming.accept(vipCtx, srv.proxy, f); reason != nil {
			srv.log.Warn().Str("reason", reason.Error()).Msg("cannot take over a client; it stays with the old process")
			replyKind = msgClientRefused
		}
		err = conn.Send(handover.Frame{Kind: replyKind})
	}
	incoming.finish(false)
	if !errors.Is(err, io.EOF) && ctx.Err() == nil {
		srv.log.Error().Err(err).Msg("handover interrupted; the remaining clients stay with the old process")
	}
	elapsed := time.Since(start).Round(time.Millisecond)
	srv.log.Info().Int("clients", incoming.adopted).Dur("after_ms", elapsed).Str("after", elapsed.String()).Msg("took over from the old process")
}

// incomingClients are clients that this process has accepted but not resumed yet. They belong to
// the predecessor until it sends msgCommit, because it keeps serving them if the replies arrive too
// late.
type incomingClients struct {
	frames      []handover.Frame
	resumeFuncs []func() error
	adoptionMu  *sync.Mutex // locked while frames is not empty
	adopted     int         // number of clients resumed so far
}

func (in *incomingClients) accept(vipCtx context.Context, p *proxy.Proxy, f handover.Frame) error {
	resume, err := p.Accept(proxy.Client{Files: f.Files, Form: f.Payload})
	if err == nil && !p.CanInherit(in.fileCount()+len(f.Files)) {
		err = errors.New("the open file limit is reached")
	}
	if err == nil && len(in.frames) == 0 {
		in.adoptionMu.Lock()
		if err = vipCtx.Err(); err != nil {
			in.adoptionMu.Unlock()
			err = errors.New("this process is draining")
		}
	}
	if err != nil {
		f.Drop()
		return err
	}
	in.frames, in.resumeFuncs = append(in.frames, f), append(in.resumeFuncs, resume)
	return nil
}

// fileCount returns the number of descriptors of the uncommitted clients.
func (in *incomingClients) fileCount() (n int) {
	for _, f := range in.frames {
		n += len(f.Files)
	}
	return n
}

// finish resumes the clients if the predecessor has committed them, and otherwise drops them.
func (in *incomingClients) finish(committed bool) {
	for i, f := range in.frames {
		if !committed || in.resumeFuncs[i]() != nil {
			f.Drop()
		}
	}
	if committed {
		in.adopted += len(in.frames)
	}
	if len(in.frames) > 0 {
		in.adoptionMu.Unlock()
	}
	in.frames, in.resumeFuncs = nil, nil
}
