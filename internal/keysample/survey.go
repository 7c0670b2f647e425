package keysample

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Master describes a master whose keys are sampled.
type Master struct {
	Name     string
	Commands []byte // its reply to COMMAND; empty if unknown
}

// Survey is one period of sampling.
type Survey struct {
	Samplers []*Sampler

	names  []string
	tables []table
	seed   maphash.Seed
}

// NewSurvey returns a Survey with a number of Samplers.
func NewSurvey(masters []Master, samplers int, seed uint64) *Survey {
	survey := &Survey{seed: maphash.MakeSeed()}
	for _, m := range masters {
		survey.names, survey.tables = append(survey.names, m.Name), append(survey.tables, parseTable(m.Commands))
	}
	for i := range samplers {
		survey.Samplers = append(survey.Samplers, &Sampler{
			survey: survey, random: rand.New(rand.NewPCG(seed, uint64(i))), stepSize: max(samplesPerStep/samplers, 256),
			unknown: make([]bool, len(masters)), uploads: map[uint64]*upload{}, replies: map[any]*Reply{},
		})
	}
	return survey
}

// Report is the result of a Survey.
type Report struct {
	Seconds float64 `json:"seconds"` // how long keys were sampled
	Hottest []Key   `json:"hottest"` // by commands per second; only keys with enough samples
	// Threshold is the rate of commands below which a key may have too few samples for Hottest.
	Threshold float64  `json:"threshold"`
	Largest   []Key    `json:"largest"` // by size
	Notes     []string `json:"notes"`   // which commands could not be sampled
}

// Key is the estimated load on one key.
type Key struct {
	Key      string  `json:"key"`    // see quote
	Length   int     `json:"length"` // of the whole key, in bytes
	Master   string  `json:"master"`
	DB       int     `json:"db"`
	Commands float64 `json:"commands_per_second"`
	Margin   float64 `json:"commands_margin"`  // two standard errors of Commands; 0 if all were counted
	Bytes    float64 `json:"bytes_per_second"` // of requests and replies
	Size     int     `json:"size"`             // of the largest request or reply
	Command  string  `json:"command"`          // the command that had it
}

// isReliable reports whether an estimate is more than chance. Among 100,000 keys that are equally busy,
// some get several samples, each of which may stand for hundreds of commands.
func isReliable(commands, margin float64) bool { return margin <= 0.75*commands }

// minReliableSamples is how many samples of a high weight isReliable needs.
const minReliableSamples = 8

// listLength is the number of keys in each list of a Report.
const listLength = 20

// total is the sum of the samples of one key.
type total struct {
	id                        keyID
	key                       []byte
	commands, variance, bytes float64
	size                      int
	syntax                    *syntax
}

func (t *total) margin() float64 { return 2 * math.Sqrt(t.variance) }

// Report adds up the samples. The Samplers must no longer be in use.
func (survey *Survey) Report(elapsed time.Duration) Report {
	totals, seconds := survey.totals(), elapsed.Seconds()
	list := func(value func(*total) float64) []Key {
		keys := []Key{}
		for _, t := range highest(totals, value) {
			keys = append(keys, Key{
				Key: quote(t.key, t.id.length), Length: t.id.length, Master: survey.names[t.id.Master], DB: t.id.DB, Size: t.size, Command: t.syntax.name,
				Commands: round(t.commands / seconds), Margin: round(t.margin() / seconds), Bytes: round(t.bytes / seconds),
			})
		}
		return keys
	}
	report := Report{Seconds: round(seconds), Notes: []string{}, Largest: list(func(t *total) float64 { return float64(t.size) })}
	if weight := 1 / survey.sparsest().probability(0); weight > 1 { // a key may also have got no sample at all
		report.Threshold = round(minReliableSamples * weight / seconds)
	}
	totals = slices.DeleteFunc(totals, func(t total) bool {
		reliable := isReliable(t.commands, t.margin())
		if !reliable {
			report.Threshold = max(report.Threshold, round(t.commands/seconds))
		}
		return !reliable
	})
	report.Hottest = list(func(t *total) float64 { return t.commands })
	for i, name := range survey.names {
		if slices.ContainsFunc(survey.Samplers, func(s *Sampler) bool { return s.unknown[i] }) {
			report.Notes = append(report.Notes, fmt.Sprintf("the keys of master %s are missing, because holdfast had no reply to COMMAND from it; if this lasts, grant holdfast's user +command", name))
		}
	}
	return report
}

func round(x float64) float64 { return math.Round(x*100) / 100 }

func (survey *Survey) totals() []total {
	n := 0
	for _, s := range survey.Samplers {
		n += len(s.samples)
	}
	totals, index := make([]total, 0, n), make(map[keyID]int32, n)
	for _, s := range survey.Samplers {
		keys := s.keys
		for _, sample := range s.samples {
			i, found := index[sample.id]
			if !found {
				i = int32(len(totals))
				index[sample.id], totals = i, append(totals, total{id: sample.id, key: keys[:sample.shown], syntax: sample.syntax})
			}
			keys = keys[sample.shown:]
			t, weight := &totals[i], float64(sample.weight)
			if t.bytes += weight * float64(sample.request+sample.reply); sample.counts {
				t.commands, t.variance = t.commands+weight, t.variance+weight*(weight-1)
			}
			if size := max(sample.request, sample.reply); size > t.size {
				t.size, t.syntax = size, sample.syntax
			}
		}
	}
	// A key whose samples all come from the start would look exact, although later commands may have
	// been missed. So allow for one more sample, at the lowest probability.
	sparsest := survey.sparsest()
	for i := range totals {
		weight := 1 / sparsest.probability(totals[i].size)
		totals[i].variance += weight * (weight - 1)
	}
	return totals
}

// sparsest returns the Sampler with the lowest probability.
func (survey *Survey) sparsest() *Sampler {
	return slices.MaxFunc(survey.Samplers, func(a, b *Sampler) int { return cmp.Compare(a.meanGap, b.meanGap) })
}

// highest returns the totals with the highest values. Of equal ones, it prefers those with more traffic.
func highest(totals []total, value func(*total) float64) (list []*total) {
	compare := func(a, b *total) int { return cmp.Or(cmp.Compare(value(b), value(a)), cmp.Compare(b.bytes, a.bytes)) }
	for i := range totals {
		if t := &totals[i]; len(list) < listLength || compare(t, list[listLength-1]) < 0 {
			at, _ := slices.BinarySearchFunc(list, t, compare)
			list = slices.Insert(list, at, t)[:min(len(list)+1, listLength)]
		}
	}
	return list
}

// quote returns a key as it is typed in redis-cli, which loses no byte and is safe in a terminal and in
// JSON. If start is shorter than length, "..." follows the closing quotation mark.
func quote(start []byte, length int) string {
	var b strings.Builder
	for rest := start; len(rest) > 0; {
		r, n := utf8.DecodeRune(rest)
		switch {
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case r != utf8.RuneError && unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			for _, c := range rest[:n] {
				fmt.Fprintf(&b, `\x%02x`, c)
			}
		}
		rest = rest[n:]
	}
	switch key := b.String(); {
	case len(start) < length:
		return `"` + key + `"...`
	case key == "" || strings.ContainsAny(key, `\ '`):
		return `"` + key + `"`
	default:
		return key
	}
}
