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
