//go:build integration

package archive

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// cost is the CPU time of the processes that take part, in milliseconds; that of a measurement is
// per GB.
type cost struct{ store, nodes, client float64 }

// spent returns the CPU time that the processes have used since their starts. The client is the
// test's own process.
func (h *history) spent() cost {
	c := cost{store: cpu(h.store.Pid()), client: cpu(os.Getpid())}
	for _, m := range h.cluster.Members {
		c.nodes += cpu(m.Pid())
	}
	return c
}

func (c cost) since(before cost, bytes int64) cost {
	gb := float64(bytes) / 1e9
	return cost{(c.store - before.store) / gb, (c.nodes - before.nodes) / gb, (c.client - before.client) / gb}
}

func (c cost) String() string {
	return fmt.Sprintf("%.0f ms/GB: store %.0f, node %.0f, client %.0f", c.store+c.nodes+c.client, c.store, c.nodes, c.client)
}

func medianCost(all []cost) cost {
	var store, nodes, client []float64
	for _, c := range all {
		store, nodes, client = append(store, c.store), append(nodes, c.nodes), append(client, c.client)
	}
	return cost{median(store), median(nodes), median(client)}
}

// cpu returns the user and system time of a process in milliseconds; 0 where /proc does not exist.
func cpu(pid int) float64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(fields) < 13 {
		return 0
	}
	user, _ := strconv.ParseFloat(fields[11], 64)
	system, _ := strconv.ParseFloat(fields[12], 64)
	return (user + system) * 10 // ticks of 10 ms
}
