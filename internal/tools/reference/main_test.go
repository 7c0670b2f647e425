package main

import (
	"bytes"
	"os"
	"testing"
)

func TestReferenceIsUpToDate(t *testing.T) {
	want, err := generate("../../..")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile("../../../" + outputPath); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is out of date (read error: %v); run make reference", outputPath, err)
	}
}
