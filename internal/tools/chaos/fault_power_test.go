package chaos

import (
	"testing"

	"holdfast/internal/testkit/rig"
)

func TestOnlyConfirmedWritesSurvivePowerFailures(t *testing.T) {
	if testing.Short() {
		t.Skip("needs clusters for several seconds")
	}
	endpoint := Holdfast(rig.Binary(t), "confirmed", "")
	for _, name := range []string{"power", "power-1", "power-all"} {
		t.Run(name, func(t *testing.T) {
			r := Result{Fault: faultByName(t, name)}
			for run := 1; run <= 2; run++ {
				rep, err := Run(t.Context(), Config{Fault: r.Fault, Run: run, Endpoint: endpoint, Log: logFile(t)})
				if err != nil {
					t.Fatal(err)
				}
				r.Reports = append(r.Reports, rep)
			}
			if !r.OK() {
				WriteTable(t.Output(), []Result{r})
				t.Fail()
			}
		})
	}
}

func TestPowerFailuresAreJudgedByTheirLoss(t *testing.T) {
	for name, wantLoss := range map[string]bool{"power": true, "power-1": false, "power-all": false} {
		for lost := range 2 {
			r := Result{Fault: faultByName(t, name), Reports: []*Report{{}, {LostLag: lost}}}
			if r.OK() != (wantLoss == (lost > 0)) {
				t.Errorf("%s with %d lost writes: OK = %t", name, lost, r.OK())
			}
		}
	}
}
