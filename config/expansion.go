package config

import (
	"fmt"

	"gopkg.in/yaml.v3"
)

// With aliases and variables, a small file can stand for any amount of text. These limits apply to
// the expanded configuration.
const (
	maxValues       = 1 << 18
	maxExpandedSize = 16 << 20
	// slowValueSize is the size charged for a value that is slow to check however short it is: an address
	// template, or an alias of a whole listener or VRRP instance, which is compared with all others.
	slowValueSize = 4 << 10
)

// spend accounts for size bytes of the expanded configuration, and reports whether decoding may go on.
func (ld *loader) spend(size int) bool {
	ld.expandedSize += int64(size)
	return ld.expandedSize <= maxExpandedSize && ld.valueCount <= maxValues
}

// spendValue accounts for a key or a list element, like spend.
func (ld *loader) spendValue(nodes ...*yaml.Node) bool {
	ld.valueCount++
	size := 0
	for _, n := range nodes {
		n = resolveAlias(n)
		size += len(n.Value) + len(n.Tag) + len(n.Content)
	}
	return ld.spend(size)
}

// expansionError returns an error if decoding has stopped at a limit.
func (ld *loader) expansionError() error {
	switch {
	case ld.valueCount > maxValues:
		return fmt.Errorf("the configuration has more than %d values after expanding YAML aliases", maxValues)
	case ld.expandedSize > maxExpandedSize:
		return fmt.Errorf("the configuration is larger than %v after expanding YAML aliases, variables and templates", Size(maxExpandedSize))
	}
	return nil
}
