//go:build sim

package sim

import (
	"fmt"
	"slices"

	"holdfast/internal/sim/rules"
)

// A check first decides whether a promise is broken. If it is, the check calls exactly one of
// violate, exempt and knownFault.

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
	w.countListed(rules.ExemptionPrefix + name)
	w.net.Logf("check", "exemption %s: %v", name, subject)
}

// knownFault reports a violation whose cause is a row of rules.KnownFaults.
func (w *world) knownFault(name, check, format string, args ...any) {
	w.countListed(rules.KnownFaultPrefix + name)
	v := Violation{At: w.net.Now(), Check: check, Text: fmt.Sprintf(format, args...), Fault: name}
	if !slices.ContainsFunc(w.result.Known, func(earlier Violation) bool { return earlier.Fault == name }) {
		w.result.Known = append(w.result.Known, v)
	}
	w.net.Logf("check", "violation %s (known fault %s): %s", check, name, v.Text)
}

func (w *world) countListed(name string) {
	if _, listed := rules.Ceiling(name); !listed {
		w.violate("rules", "the %s is not listed", name)
	}
	w.count(name)
}

// verdict is a decision that is not reported yet. The zero value is a violation.
type verdict struct {
	grade grade
	name  string // of the exemption or the known fault
}

type grade uint8

const (
	gradeViolation grade = iota
	gradeKnownFault
	gradeExempt
	gradeCorrect
)

var violation, correct = verdict{}, verdict{grade: gradeCorrect}

func exemptAs(name string) verdict { return verdict{gradeExempt, name} }
func knownAs(name string) verdict  { return verdict{gradeKnownFault, name} }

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
	case gradeKnownFault:
		w.knownFault(v.name, check, format, args...)
	case gradeExempt:
		w.exempt(v.name, fmt.Sprintf(format, args...))
	}
}
