// Package keysample estimates which keys get the most commands, and which have the largest requests
// and replies. It does no I/O and reads no clock.
//
// A command is sampled with a probability that grows with its size, so that a rare large reply is not
// missed among many small ones. Each sample is weighted with the inverse of its probability, which
// makes the sums unbiased. At first every command is sampled. The probability halves whenever a number
// of samples has been taken, so time and memory grow only with the logarithm of the traffic.
package keysample

import (
	"bytes"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"

	"holdfast/resp"
)

const (
	// samplesPerStep is how many samples all Samplers of a Survey take before the probability halves.
	samplesPerStep = 1024
	// commandCost is added to the size of each command, so that small ones are sampled too.
	commandCost = 64
	// argsPerSample is how many arguments take as long to parse as one sample to record.
	argsPerSample = 16

	maxShownKey  = 200     // bytes of a key that are kept
	maxHashedKey = 1 << 10 // bytes of a key that tell it from others of the same length
)

// Scope is where a key is.
type Scope struct {
	Master int // index in the list given to NewSurvey
	DB     int
}

// Sampler samples the commands of one event loop. It is not safe for concurrent use.
type Sampler struct {
	survey *Survey
	random *rand.Rand

	// Samples are the points of a Poisson process on the commands' costs, laid end to end. A fixed
	// distance could always hit the same command of pipelines that repeat.
	meanGap  float64 // 0 while every command is sampled
	gap      int     // the cost until the next point
	stepSize int
	taken    int // samples in this step
	seen     int // cost of all sampled commands

	samples []sample
	keys    []byte // the start of each sample's key, in order
	unknown []bool // by master: a command was sampled, but there is no table

	uploads map[uint64]*upload
	replies map[any]*Reply
	args    [][]byte
	spans   []span
}

// sample is one key of one command.
type sample struct {
	id      keyID
	syntax  *syntax
	weight  float32
	shown   uint8 // its bytes in Sampler.keys
	counts  bool  // false for the result of a command that was counted when it was queued
	request int
	reply   int
}

type keyID struct {
	Scope
	hash   uint64
	length int
}

// Skip passes over count commands with size bytes in all, unless one of them is to be sampled. Then it
// returns false, and each must be offered to Draw.
func (s *Sampler) Skip(count, size int) bool {
	cost := count*commandCost + size
	if cost >= s.gap {
		return false
	}
	s.gap -= cost
	return true
}

// Draw decides whether a command of this size is sampled. If so, it returns the probability of that,
// and otherwise 0.
func (s *Sampler) Draw(size int) (probability float64) {
	if s.Skip(1, size) {
		return 0
	}
	s.seen += commandCost + size
	s.drawGap()
	return s.probability(size)
}

func (s *Sampler) drawGap() { s.gap = int(math.Ceil(s.random.ExpFloat64() * s.meanGap)) }

func (s *Sampler) probability(size int) float64 {
	if s.meanGap == 0 {
		return 1
	}
	return -math.Expm1(-float64(commandCost+size) / s.meanGap)
}

// spend counts the work of n samples, and halves the probability at the end of a step.
func (s *Sampler) spend(n int) {
	if s.taken += n; s.taken >= s.stepSize {
		s.meanGap, s.taken = max(2*s.meanGap, float64(s.seen/s.stepSize), commandCost), 0
		s.drawGap()
	}
}

// Command records a command for which Draw has returned probability.
func (s *Sampler) Command(scope Scope, probability float64, cmd []byte, reply *Reply) {
	s.record(scope, probability, cmd, reply, true)
}

// Exec records the reply to an EXEC for which Draw has returned probability. queued has the commands of
// the transaction, of which the first numCounted were offered when they were queued. Each result is kept
// only as often as a command of its own would be, or one long transaction would use up all samples.
func (s *Sampler) Exec(scope Scope, probability float64, queued []byte, numCounted int, reply *Reply) {
	for i, size := range reply.elementSizes() {
		var cmd []byte
		if cmd, queued = NextCommand(queued); cmd == nil {
			return
		}
		if own := min(probability, s.probability(len(cmd)+size)); s.random.Float64()*probability < own {
			s.record(scope, own, cmd, &Reply{Size: size}, i >= numCounted)
		}
		scope.DB = s.SelectedDB(scope.DB, cmd)
	}
}

// SelectedDB returns the database after cmds have run in db.
func (s *Sampler) SelectedDB(db int, cmds []byte) int {
	for cmd, rest := NextCommand(cmds); cmd != nil; cmd, rest = NextCommand(rest) {
		if !bytes.EqualFold(resp.Name(cmd), []byte("select")) {
			continue
		}
		if args := resp.Args(s.args[:0], cmd); len(args) == 2 {
			if n, err := strconv.Atoi(string(args[1])); err == nil {
				db = n
			}
		}
	}
	return db
}

// NextCommand splits off the first of some complete commands. cmd is nil if there is none.
func NextCommand(cmds []byte) (cmd, rest []byte) {
	n, _ := resp.WholeRequest(cmds)
	if n == 0 {
		var done bool
		if n, done, _ = new(resp.Request).Scan(cmds); !done {
			return nil, nil
		}
	}
	return cmds[:n], cmds[n:]
}

// lookUp parses cmd, which may be incomplete, into s.args.
func (s *Sampler) lookUp(scope Scope, cmd []byte) *syntax {
	t := s.survey.tables[scope.Master]
	s.unknown[scope.Master] = t == nil
	s.args = resp.Args(s.args[:0], cmd)
	s.spend(len(s.args) / argsPerSample)
	return t.lookUp(s.args)
}

// record divides a command among its keys. They get equal parts, unless each has its own value.
func (s *Sampler) record(scope Scope, probability float64, cmd []byte, reply *Reply, counts bool) {
	syntax, numKeys := s.lookUp(scope, cmd), 0
	if syntax != nil {
		s.spans, numKeys = syntax.locate(s.spans[:0], s.args, len(s.args))
	}
	if numKeys == 0 {
		s.spend(1)
		return
	}
	part := sample{id: keyID{Scope: scope}, syntax: syntax, counts: counts, request: len(cmd) / numKeys, reply: reply.Size / numKeys}
	if numKeys == 1 {
		s.add(part, s.args[s.spans[0].first], probability)
		return
	}
	var values []int
	if RepliesByKey(s.args[0]) {
		values = reply.elementSizes()
	}
	n := 0
	for _, span := range s.spans {
		for i := span.first; i <= span.last; i += span.step {
			if span.step > 1 {
				part.request = 0
				for _, arg := range s.args[i:min(i+span.step, len(s.args))] {
					part.request += bulkSize(len(arg))
				}
			}
			if len(values) == numKeys {
				part.reply = values[n]
			}
			s.addPart(part, s.args[i], probability)
			n++
		}
	}
}

// RepliesByKey reports whether the reply to the named command has one element for each key.
func RepliesByKey(name []byte) bool {
	return bytes.EqualFold(name, []byte("mget")) || bytes.EqualFold(name, []byte("json.mget"))
}

// bulkSize returns the size of an argument of n bytes in a request.
func bulkSize(n int) int {
	size := n + len("$0\r\n\r\n")
	for ; n >= 10; n /= 10 {
		size++
	}
	return size
}

// addPart is add for one of several keys, which is kept only as often as a command of its own would be.
func (s *Sampler) addPart(part sample, key []byte, probability float64) {
	own := min(probability, s.probability(part.request+part.reply))
	if s.random.Float64()*probability < own {
		s.add(part, key, own)
	}
}

// add stores a sample. If its key is incomplete, part has the length.
func (s *Sampler) add(part sample, key []byte, probability float64) {
	part.id.length = max(part.id.length, len(key))
	part.id.hash = maphash.Bytes(s.survey.seed, key[:min(len(key), maxHashedKey)])
	part.weight = float32(1 / probability)
	if !part.counts {
		part.request = 0
	}
	key = key[:min(len(key), maxShownKey)]
	part.shown = uint8(len(key))
	if len(s.samples) == cap(s.samples) { // append would grow it in smaller steps, and copy more
		s.samples, s.keys = slices.Grow(s.samples, len(s.samples)), slices.Grow(s.keys, len(s.keys))
	}
	s.samples, s.keys = append(s.samples, part), append(s.keys, key...)
	s.spend(1)
}
