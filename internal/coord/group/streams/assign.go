package streams

import (
	"cmp"
	"container/heap"
	"slices"
)

// Assignor is the name of the strategy of [Assign].
const Assignor = "sticky"

// Member is an input of [Assign].
type Member struct {
	Process  string
	Previous Tasks // its previous target
}

// Assign returns the target of each member. The members' numbers of active tasks differ by one at
// most. Within that balance a task stays where it is, or else goes where its state is. A task with
// a changelog gets the given number of standbys, if there are enough other processes.
func Assign(t *Topology, l *Layout, members []Member, standbys int) []Tasks {
	if len(members) == 0 {
		return nil
	}
	a := newAssignment(members)
	var active, standby []Task
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		for p := range l.Tasks[s.SubtopologyID] {
			active = append(active, Task{s.SubtopologyID, p, Active})
			if len(s.StateChangelogTopics) > 0 {
				for range min(standbys, len(a.processes)-1) {
					standby = append(standby, Task{s.SubtopologyID, p, Standby})
				}
			}
		}
	}
	a.place(active, len(active), Active, Standby)
	a.place(standby, len(active)+len(standby), Standby, Active)
	targets := make([]Tasks, len(members))
	for i, th := range a.threads {
		targets[i] = th.tasks
	}
	return targets
}

// assignment is the state of one Assign.
type assignment struct {
	threads   []*thread
	processes byLoad
	previous  map[Task][]*thread
}

type thread struct {
	process *process
	tasks   Tasks
}

type process struct {
	index   int
	threads []*thread
	idlest  *thread
	tasks   Tasks // the active tasks of all its threads
}

func newAssignment(members []Member) *assignment {
	a := &assignment{previous: map[Task][]*thread{}}
	byID := map[string]*process{}
	for _, mb := range members {
		th := &thread{process: byID[mb.Process], tasks: Tasks{}}
		if th.process == nil {
			th.process = &process{index: len(byID), idlest: th, tasks: Tasks{}}
			byID[mb.Process], a.processes = th.process, append(a.processes, th.process)
		}
		th.process.threads, a.threads = append(th.process.threads, th), append(a.threads, th)
		for t := range mb.Previous {
			a.previous[t] = append(a.previous[t], th)
		}
	}
	return a
}

// place assigns tasks; total is the number of tasks that all threads have afterwards. It prefers
// threads that had the task before, trying the roles in order, as long as they are below their fair
// share.
func (a *assignment) place(tasks []Task, total int, roles ...Role) {
	share, larger := total/len(a.threads), total%len(a.threads) // larger is the number of threads that may get share+1 tasks
	for _, th := range a.threads {
		if len(th.tasks) > share {
			larger--
		}
	}
	// Sort by partition, so that a thread that must give up tasks keeps some of each subtopology.
	slices.SortStableFunc(tasks, func(x, y Task) int { return cmp.Compare(x.Partition, y.Partition) })
	for _, role := range roles {
		var rest []Task
		for _, t := range tasks {
			th := a.previousThread(t.as(role))
			if th == nil || len(th.tasks) > share || len(th.tasks) == share && larger <= 0 {
				rest = append(rest, t)
			} else if th.take(t); len(th.tasks) > share {
				larger--
			}
		}
		tasks = rest
	}
	slices.SortStableFunc(tasks, func(x, y Task) int { return compareIDs(x.Subtopology, y.Subtopology) })
	heap.Init(&a.processes)
	for _, t := range tasks {
		a.giveIdlest(t)
	}
}

// previousThread returns the idlest thread that had a task and whose process has no copy of it yet.
func (a *assignment) previousThread(t Task) (best *thread) {
	for _, th := range a.previous[t] {
		if !th.process.tasks.Has(t.as(Active)) && (best == nil || len(th.tasks) < len(best.tasks)) {
			best = th
		}
	}
	return best
}

// giveIdlest assigns a task to the idlest process that has no copy of it. Such a process must
// exist.
func (a *assignment) giveIdlest(t Task) {
	p := heap.Pop(&a.processes).(*process)
	if p.tasks.Has(t.as(Active)) {
		a.giveIdlest(t)
	} else {
		p.idlest.take(t)
	}
	heap.Push(&a.processes, p)
}

func (th *thread) take(t Task) {
	p := th.process
	th.tasks[t], p.tasks[t.as(Active)] = 0, 0
	if th == p.idlest {
		p.idlest = slices.MinFunc(p.threads, func(x, y *thread) int { return cmp.Compare(len(x.tasks), len(y.tasks)) })
	}
}

// byLoad is a heap of processes, ordered by their idlest threads and then by tasks per thread.
type byLoad []*process

func (h byLoad) Len() int      { return len(h) }
func (h byLoad) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *byLoad) Push(p any)   { *h = append(*h, p.(*process)) }

func (h byLoad) Less(i, j int) bool {
	a, b := h[i], h[j]
	return cmp.Or(len(a.idlest.tasks)-len(b.idlest.tasks), len(a.tasks)*len(b.threads)-len(b.tasks)*len(a.threads), a.index-b.index) < 0
}

func (h *byLoad) Pop() any {
	p := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return p
}
