package testkit

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, limit, ctx := time.Now(), NewLimit(time.Minute), Context(t, time.Hour)
		for !limit.Over() {
			time.Sleep(time.Second)
		}
		if took := time.Since(began); took != time.Minute {
			t.Errorf("a minute of simulated time took %v", took)
		}
		<-ctx.Done()
		if took := time.Since(began); took != time.Hour {
			t.Errorf("an hour of simulated time took %v", took)
		}
	})
}

func TestPaced(t *testing.T) {
	var units []time.Duration
	Paced(t, time.Second, func(unit time.Duration) error {
		if units = append(units, unit); len(units) < 3 {
			return errors.New("too late")
		}
		return nil
	})
	if len(units) != 3 || units[2] != 25*time.Second {
		t.Errorf("called with %v", units)
	}
}
