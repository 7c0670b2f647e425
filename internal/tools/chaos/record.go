package chaos

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// Record describes one run. A results file has one JSON-encoded Record per line.
type Record struct {
	Setting
	Fault     string    `json:"fault"`
	StartedAt time.Time `json:"began"`
	Seconds   float64   `json:"took"`              // duration of the run
	Failure   string    `json:"failure,omitempty"` // why there is no report
	Report    *Report   `json:"verdict,omitempty"`
}

// Setting is the endpoint configuration under test.
type Setting struct {
	Variant
	Endpoint string `json:"endpoint"`
	Mode     string `json:"mode,omitempty"`   // holdfast's listener mode; "" means the default
	Release  string `json:"release"`          // "confirmed" or "promoted"
	Server   string `json:"server,omitempty"` // see Config.Server
}

// maxRecordSize limits one line. It suffices because a run's events and details are bounded.
const maxRecordSize = 1 << 20

// ReadRecords reads a results file.
func ReadRecords(r io.Reader) (all []Record, err error) {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxRecordSize)
	for lines.Scan() {
		var rec Record
		if err := json.Unmarshal(lines.Bytes(), &rec); err != nil {
			return nil, fmt.Errorf("line %d: %w", len(all)+1, err)
		}
		all = append(all, rec)
	}
	return all, lines.Err()
}

// GroupRecords groups runs by fault and setting, in the order of Faults. It skips runs of unknown
// faults.
func GroupRecords(records []Record) (all []Result) {
	for _, f := range Faults {
		var group []Result
		for _, r := range records {
			if r.Fault != f.Name {
				continue
			}
			i := slices.IndexFunc(group, func(o Result) bool { return o.Setting == r.Setting })
			if i < 0 {
				i, group = len(group), append(group, Result{Fault: f, Setting: r.Setting})
			}
			group[i].add(r)
		}
		all = append(all, group...)
	}
	return all
}

func (r *Result) add(rec Record) {
	r.totalSeconds += rec.Seconds
	if rec.Report == nil {
		r.Failures = append(r.Failures, errors.New(rec.Failure))
		return
	}
	r.Reports = append(r.Reports, rec.Report)
}
