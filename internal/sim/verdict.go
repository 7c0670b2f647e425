//go:build sim

package sim

import (
	"fmt"

	"holdfast/internal/sim/rules"
)

// A check first decides whether a promise is broken. If it is, the check calls violate or exempt.

// maxViolations keeps one fault from flooding the result.
const maxViolations = 10

// violate reports a violation of the named check.
func (w *world) violate(check, format string, args ...any) {
	v := Violation{At: w.net.Now(), Check: check, Text: fmt.Sprintf(format, args...)}
	if len(w.result.Violations) < maxViolations {
		w.result.Violations = append(w.result.Violations, v)
		w.net.Logf("check", "VIOLATION %s: %s", check, v.Text)
	}
}

// exempt applies a row of rules.Exemptions to subject, such as a command.
func (w *world) exempt(name string, subject any) {
	if _, listed := rules.Ceiling(rules.ExemptionPrefix + name); !listed {
		w.violate("rules", "the exemption %s is not listed", name)
	}
	w.count(rules.ExemptionPrefix + name)
	w.net.Logf("check", "exemption %s: %v", name, subject)
}

// verdict is a decision that is not reported yet. The zero value is a violation.
type verdict struct {
	grade grade
	name  string // of the exemption
}

type grade uint8

const (
	gradeViolation grade = iota
	gradeExempt
	gradeCorrect
)

var violation, correct = verdict{}, verdict{grade: gradeCorrect}

func exemptAs(name string) verdict { return verdict{gradeExempt, name} }

// when returns v if the condition holds, and a violation otherwise.
func (v verdict) when(condition bool) verdict {
	if condition {
		return v
	}
	return violation
}

// or returns the better of two explanations.
func (v verdict) or(other verdict) verdict {
	if other.grade > v.grade {
		return other
	}
	return v
}

func (w *world) report(v verdict, check, format string, args ...any) {
	switch v.grade {
	case gradeViolation:
		w.violate(check, format, args...)
	case gradeExempt:
		w.exempt(v.name, fmt.Sprintf(format, args...))
	}
}
