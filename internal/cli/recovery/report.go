package recovery

import (
	"fmt"
	"io"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/output"
	"chronik/internal/node/survivors"
)

const caveats = "Until new nodes have caught up, min.insync.replicas counts only the surviving replicas.\n"

// printPlan prints what a recovery keeps and loses.
func printPlan(w io.Writer, r *survivors.Report) error {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %s continues on %s, with the metadata of %s\n", r.Cluster, nodes(r), r.Metadata)
	for _, n := range r.Lost {
		fmt.Fprintf(&b, "node %d is lost: %s\n", n.Node, n.Error)
	}
	b.WriteString("\n")
	var rows [][]string
	omitted := 0
	for _, p := range r.Partitions {
		if p.Internal && p.Whole() {
			omitted++
			continue
		}
		rows = append(rows, output.Row(p.Topic, p.Partition, p.Leader, replica(p), p.End, loss(p)))
	}
	if err := output.Table(&b, []string{"TOPIC", "PARTITION", "NODE", "REPLICA", "END", "MAY BE LOST"}, rows); err != nil {
		return err
	}
	if omitted > 0 {
		fmt.Fprintf(&b, "and %s of internal topics, last known to be in sync\n", human.Count(omitted, "partition"))
	}
	if err := printOffsets(&b, r.BackupOffsets); err != nil {
		return err
	}
	b.WriteString("\n" + caveats)
	for _, note := range r.Notes {
		fmt.Fprintf(&b, "note: %s\n", output.Printable(note))
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func printOffsets(b *strings.Builder, offsets []survivors.GroupOffset) error {
	if len(offsets) == 0 {
		return nil
	}
	b.WriteString("\n")
	rows := lists.Map(offsets, func(o survivors.GroupOffset) []string { return output.Row(o.Group, o.Topic, o.Partition, o.Offset) })
	return output.Table(b, []string{"GROUP", "TOPIC", "PARTITION", "OFFSET IN THE BACKUP"}, rows)
}

// replica uses the past tense, because the survivors may have missed their removal from the ISR.
func replica(p survivors.Partition) string {
	if p.Replica == survivors.InSync {
		return "was in sync"
	}
	return string(p.Replica)
}

// loss says which acknowledged records of a partition may be lost. No survivor can prove that the
// lost nodes have acknowledged nothing after its end, whatever the producers' acks.
func loss(p survivors.Partition) string {
	text := fmt.Sprintf("records from offset %d on", p.End)
	if p.End == 0 {
		text = "all records"
	}
	if p.Replica == survivors.InSync {
		text += ", if any"
	}
	if p.Reached > p.End {
		text += fmt.Sprintf(", at least up to offset %d", p.Reached-1)
	}
	if p.Damaged {
		text += "; damaged records"
	}
	return text
}

func conclusion(r *survivors.Report) string {
	switch r.State {
	case survivors.Planned:
		return "dry run: nothing was changed"
	case survivors.Unchanged:
		return "the cluster is already recovered, and nothing was changed: start " + nodes(r)
	}
	return "recovered: start " + nodes(r) + ", then add nodes with empty data directories"
}

func nodes(r *survivors.Report) string {
	return human.Plural(len(r.Survivors), "node") + " " + output.IDs(r.Survivors)
}
