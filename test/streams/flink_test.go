//go:build integration

package streams

import (
	"strconv"
	"strings"
	"testing"
)

// Flink copies a topic with its exactly-once sink while nodes and Flink itself are killed; it
// continues from its last checkpoint. Each line is in the copy once.
func TestFlink(t *testing.T) {
	for _, naming := range []string{"INCREMENTING", "POOLING"} { // two ways to find the transactions of a killed process
		t.Run(naming, func(t *testing.T) {
			c := start(t, "lines", "copy")
			job := java(t, "Flink", jars(t, "flink", "flink"), "Copy", strings.Join(c.Bootstrap(), ","), "copy", naming, t.TempDir())
			stop := feed(t, c, strconv.Itoa)
			out := follow(t, c, "copy")
			out.await(t, some)
			killNodes(t, c, out, "copy", "flink-copy")

			t.Log("kill Flink")
			job.Kill()
			job.Start()
			out.await(t, out.count()+some)

			lines := stop()
			out.await(t, lines)
			job.Kill()
			checkOnce(t, committed(t, c, "copy"), lines)
		})
	}
}
