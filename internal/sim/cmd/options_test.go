package main

import (
	"io"
	"strings"
	"testing"
)

func TestOptions(t *testing.T) {
	for args, valid := range map[string]bool{
		"":                               true,
		"-seed 0":                        true,
		"-seeds 5-5 -keep-going -hashes": true,
		"-faults a b -keep-going":        true,
		"-faults a -seed 7":              true,
		"-faults a -try proxy -run X -v": true,
		"-faults -try proxy -run (":      false,
		"-faults -try proxy -keep-going": false,
		"-faults -run X":                 false,
		"-try proxy":                     false,
		"-seed x":                        false,
		"-seed -1":                       false,
		"-seeds 5":                       false,
		"-seeds 6-5":                     false,
		"-seed 1 -seeds 1-2":             false,
		"-failovers -1":                  false,
		"-limit 0":                       false,
		"7":                              false,
		"-faults -seed 7":                false,
		"-faults -hashes":                false,
	} {
		if _, err := parseOptions(strings.Fields(args), io.Discard); (err == nil) != valid {
			t.Errorf("%q: error %v", args, err)
		}
	}
}
