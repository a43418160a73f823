package link

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// topicsShown is the number of topics in the table of a check; --json has all.
const topicsShown = 20

func newCheck(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check HOST:PORT[,HOST:PORT...]",
		Short: "Check whether another Kafka cluster can be migrated here",
		Long: `Say what a link with these flags would copy, how much disk and time it needs,
and what it would leave out. A node reads the source's metadata and a sample of
up to 128 MiB. Neither cluster changes. The exit code is 1 if a finding is an
error.`,
		Example: `  chronik link check kafka:9092
  chronik link check kafka:9093 --source-config client.properties \
    --topics 'orders,payments.*' --rate 100MB`,
		Args: cobra.ExactArgs(1),
	}
	flags := addLinkFlags(cmd)
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		body, err := flags.link(cmd, args[0])
		if err != nil {
			return err
		}
		result, err := send(cmd, c, request{method: http.MethodPost, path: "/v1/link-check", body: body, secret: flags.source.file != ""})
		if err != nil {
			return err
		}
		err = c.Print(cmd, result.Check, func(w io.Writer) error { return printCheck(w, result.Check) })
		if err == nil && !result.Check.Possible {
			return exit.With(exit.Failure, nil)
		}
		return err
	}
	return cmd
}

func printCheck(w io.Writer, r *api.LinkCheck) error {
	p := &output.Lines{W: w}
	source := fmt.Sprintf("cluster %s, %s", r.Cluster, output.Counted(r.Brokers, "broker"))
	if r.Version != "" {
		source += ", requests of Kafka " + r.Version
	}
	p.Printf("source   %s", source)
	partitions := 0
	for _, t := range r.Topics {
		partitions += t.Partitions
	}
	p.Printf("topics   %d, with %s and %s", len(r.Topics), output.Counted(partitions, "partition"), output.Size(r.Bytes))
	disk := fmt.Sprintf("%s for %s", output.Size(r.DiskBytes), output.Counted(r.Replicas, "replica"))
	if r.FreeBytes >= 0 {
		disk += ", of " + output.Size(r.FreeBytes) + " free"
	}
	if r.BucketBytes > 0 {
		disk += "; " + output.Size(r.BucketBytes) + " in the bucket"
	}
	p.Printf("disk     %s", disk)
	switch {
	case r.Seconds < 0:
		p.Printf("time     unknown")
	case r.Bytes > 0:
		p.Printf("time     about %s at %s/s, while the topics grow by %s/s",
			output.Duration(time.Duration(min(r.Seconds, 1<<32))*time.Second), output.Size(r.BytesPerSecond), output.Size(r.Growth))
	}
	var parts []string
	for i, n := range []int{r.Groups, r.Rules, r.Quotas, r.Subjects} {
		if n >= 0 {
			parts = append(parts, output.Counted(n, []string{"group", "rule", "quota", "subject"}[i]))
		}
	}
	if parts != nil {
		p.Printf("also     %s", strings.Join(parts, ", "))
	}
	printTopics(p, r.Topics)
	p.Printf("")
	for _, f := range r.Findings {
		p.Printf("%s", findingText(f))
	}
	if r.Possible {
		p.Printf("the source can move: run `chronik link create` with the same arguments")
	} else {
		p.Printf("the source cannot move like this: see the errors")
	}
	return p.Err
}

func findingText(f api.LinkFinding) string {
	return output.Printable(f.Severity + ": " + f.About + ": " + f.Text)
}

// printTopics prints the largest topics.
func printTopics(p *output.Lines, topics []api.CheckedTopic) {
	if len(topics) == 0 {
		return
	}
	var rows [][]string
	largest := slices.SortedStableFunc(slices.Values(topics), func(a, b api.CheckedTopic) int { return cmp.Compare(b.Bytes, a.Bytes) })
	for _, t := range largest[:min(topicsShown, len(topics))] {
		size := output.Size(t.Bytes)
		if t.Estimated {
			size = "about " + size
		}
		rows = append(rows, output.Row(t.Name, t.Partitions, t.Offsets, size, t.Policy))
	}
	p.Printf("")
	if p.Table([]string{"TOPIC", "PARTITIONS", "OFFSETS", "SIZE", "CLEANUP"}, rows); len(topics) > topicsShown {
		p.Printf("and %d smaller ones; --json lists all", len(topics)-topicsShown)
	}
}
