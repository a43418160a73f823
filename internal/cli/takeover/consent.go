package takeover

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/restore"
)

// Consent is the flag --accept-loss.
type Consent struct{ topics []string }

// AddConsent adds the flag --accept-loss.
func AddConsent(cmd *cobra.Command) *Consent {
	a := &Consent{}
	cmd.Flags().StringSliceVar(&a.topics, "accept-loss", nil,
		"accept that these `TOPICS` lack records, and may get partial transactions or deleted values back; '*' for all")
	return a
}

// All reports whether the losses of all topics are accepted.
func (a *Consent) All() bool { return slices.Contains(a.topics, "*") }

func (a *Consent) covers(topic string) bool { return a.All() || slices.Contains(a.topics, topic) }

// Send tells the cluster which losses are accepted.
func (a *Consent) Send(cmd *cobra.Command, c *connect.ClusterFlags) error {
	if len(a.topics) == 0 {
		return nil
	}
	return c.SetBrokers(cmd, metadata.AcceptLossKey, strings.Join(a.topics, ","))
}

// hazardLinesMax limits an error message: one lost pack can affect thousands of partitions.
const hazardLinesMax = 20

// Check returns an error that begins with outcome, unless the flag covers all hazards.
func (a *Consent) Check(outcome string, hazards []api.HazardView) error {
	var lines, topics []string
	for _, h := range hazards {
		if !a.covers(h.Topic) {
			lines = append(lines, "  "+describeHazard(h))
			topics = append(topics, h.Topic)
		}
	}
	if len(lines) == 0 {
		return nil
	}
	if more := len(lines) - hazardLinesMax; more > 0 {
		lines = append(lines[:hazardLinesMax], fmt.Sprintf("  and %d more", more))
	}
	return fmt.Errorf("%s, because the backup is incomplete:\n%s\nTo accept that, run the command again with --accept-loss %s",
		outcome, strings.Join(lines, "\n"), strings.Join(lists.Set(a.topics, topics), ","))
}

// CheckMissing returns an error with the code exit.Missing if objects of the backup are missing or
// damaged, unless the flag covers their topics. The error ends with outcome.
func (a *Consent) CheckMissing(outcome string, r *api.RestoreView) error {
	lost := r.Missing
	damaged := slices.ContainsFunc(slices.Concat(r.Failed, r.Notes), func(text string) bool {
		return strings.HasSuffix(text, restore.DamagedSuffix)
	})
	if damaged { // a damaged pack does not show whose records it had
		lost = r.Lost
	}
	topics := lists.Set(lists.Map(lost, func(l api.LostView) string { return l.Topic }))
	topics = slices.DeleteFunc(topics, a.covers)
	of, flag := " of "+human.List(topics, hazardLinesMax), strings.Join(lists.Set(a.topics, topics), ",")
	if len(topics) == 0 {
		if !damaged || len(a.topics) > 0 {
			return nil
		}
		of, flag = "", "'*'"
	}
	return exit.With(exit.Missing, fmt.Errorf("objects of the backup%s are missing or damaged; %s\n"+
		"To accept that, run the command again with --accept-loss %s", of, outcome, flag))
}

// CheckRunning is Check for the hazards that a running restore or promotion has met.
func (a *Consent) CheckRunning(outcome string, v *api.RegionView) error {
	var hazards []api.HazardView
	for _, p := range v.Partitions {
		if p.Unaccepted {
			hazards = append(hazards, api.HazardView{Topic: p.Topic, Partition: p.Partition, Why: p.Waits})
		}
	}
	return a.Check(outcome, hazards)
}

func describeHazard(h api.HazardView) string {
	return fmt.Sprintf("%s/%d: %s", h.Topic, h.Partition, h.Why)
}
