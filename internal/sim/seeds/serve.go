package seeds

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"syscall"
	"testing"
	"time"
)

// A worker reads a seed and whether to trace it from each line of its standard input. It answers on
// descriptor 3 with the lines of the trace, and then a line of resultPrefix and JSON.
const (
	workerEnv    = "HOLDFAST_SIM_WORKER"
	resultPrefix = "\x00result "
)

// IsWorker reports whether a Simulator started this process.
func IsWorker() bool { return os.Getenv(workerEnv) != "" }

// Serve runs the requested seeds until the input ends. run returns a struct with fields of Result.
func Serve(t *testing.T, run func(seed uint64, trace io.Writer) any) {
	out := os.NewFile(3, "results")
	for {
		var seed uint64
		var traced bool
		if _, err := fmt.Scanln(&seed, &traced); err != nil {
			return
		}
		var trace io.Writer
		if traced {
			trace = out // unbuffered, so that the trace of a crash is complete
		}
		before := cpuTime(t)
		result, err := json.Marshal(run(seed, trace))
		if err != nil {
			t.Error(err)
		}
		if t.Failed() {
			return
		}
		fmt.Fprintf(out, "%s{\"CPU\":%d,\"Result\":%s}\n", resultPrefix, cpuTime(t)-before, result)
	}
}

func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
