package tier

import (
	"errors"
	"testing"

	"chronik/internal/base/config"
)

// Each reason ends by itself, and none concerns topics without remote storage.
func TestRefusals(t *testing.T) {
	replaced, superseded := errors.New("replaced"), errors.New("superseded")
	var r Refusals
	for i, step := range []struct {
		reason    *Refusal
		set, want error
	}{
		{&r.Superseded, superseded, superseded},
		{&r.Replaced, replaced, replaced},
		{&r.Replaced, nil, superseded},
		{&r.Superseded, nil, nil},
	} {
		step.reason.Set(step.set)
		if got := r.For(&config.Topic{RemoteStorage: true}); got != step.want {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
		if err := r.For(&config.Topic{}); err != nil {
			t.Errorf("step %d, without remote storage: %v", i, err)
		}
	}
}
