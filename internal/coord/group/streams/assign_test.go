package streams

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// reassign assigns n stateful and n stateless tasks, and returns how many active tasks have left a
// member.
func reassign(members []Member, n int32, standbys int) (moved int) {
	for i, target := range Assign(&Topology{Subtopologies: join()}, &Layout{Tasks: map[string]int32{"0": n, "1": n}}, members, standbys) {
		for task := range members[i].Previous {
			if task.Role == Active && !target.Has(task) {
				moved++
			}
		}
		members[i].Previous = target
	}
	return moved
}

func TestAssignIsCompleteBalancedAndSticky(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		n, standbys := 1+r.Int32N(20), r.IntN(3)
		var members []Member
		for range 15 {
			mustMove := 0
			if i := r.IntN(8); i < len(members) && len(members) > 1 {
				members = slices.Delete(members, i, i+1)
			} else if members = append(members, Member{Process: fmt.Sprint(r.IntN(4))}); len(members) > 1 {
				mustMove = int(2*n) / len(members)
			}
			if moved := reassign(members, n, standbys); moved != mustMove {
				t.Fatalf("seed %d: %d tasks moved, want %d", seed, moved, mustMove)
			}
			copies, processes, active := map[Task]int{}, map[string]Tasks{}, make([]int, len(members))
			for i, mb := range members {
				if processes[mb.Process] == nil {
					processes[mb.Process] = Tasks{}
				}
				for task := range mb.Previous {
					if processes[mb.Process][task.as(Active)]++; processes[mb.Process][task.as(Active)] > 1 {
						t.Fatalf("seed %d: process %s has %v twice", seed, mb.Process, task)
					}
					if copies[task]++; task.Role == Active {
						active[i]++
					}
				}
			}
			for p := range n {
				got := [...]int{copies[Task{"0", p, Active}], copies[Task{"1", p, Active}], copies[Task{"0", p, Standby}], copies[Task{"1", p, Standby}]}
				if want := [...]int{1, 1, min(standbys, len(processes)-1), 0}; got != want {
					t.Fatalf("seed %d: partition %d has %v copies, want %v", seed, p, got, want)
				}
			}
			if slices.Max(active)-slices.Min(active) > 1 {
				t.Fatalf("seed %d: active tasks per member: %v", seed, active)
			}
		}
	}
}

func TestAssignPromotesStandby(t *testing.T) {
	members := []Member{{Process: "a"}, {Process: "b"}, {Process: "c", Previous: Tasks{{"0", 0, Standby}: 0}}}
	if reassign(members, 1, 1); !members[2].Previous.Has(Task{"0", 0, Active}) {
		t.Errorf("the task has not gone to its standby: %v", members)
	}
}

func TestAssignSpreadsOverProcessesAndSubtopologies(t *testing.T) {
	members := []Member{{Process: "a"}, {Process: "a"}, {Process: "b"}, {Process: "b"}}
	if reassign(members, 1, 0); len(members[0].Previous)+len(members[1].Previous) != 1 {
		t.Errorf("one process has all tasks: %v", members)
	}
	members = []Member{{Process: "a"}, {Process: "b"}}
	reassign(members[:1], 4, 0)
	if reassign(members, 4, 0); fmt.Sprint(members[1].Previous.Sorted()) != "[0_2 0_3 1_2 1_3]" {
		t.Errorf("the new member has %v, want half of each subtopology", members[1].Previous)
	}
}
