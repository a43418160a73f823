package lab

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/cli/bench"
	"chronik/internal/cli/bench/sizing"
	"chronik/test/lib/comparison"
)

// SuiteOptions configure Suite.
type SuiteOptions struct {
	Nodes  int    // 1, or 3 for a cluster with acks=all
	Binary string // this program, which runs the nodes under test and the references
	Dir    string // for temporary data

	Peer     string // addresses of other brokers to compare with, separated by commas
	PeerName string
	PeerPids []int  // process IDs of those brokers; nil for no comparison of CPU time
	PeerTLS  string // the peer's TLS listeners; "" to skip the rows with TLS
	Certs    string // directory of `chronik cert`; all TLS listeners have the certificate of node 1
	Jars     string // directory with the jars of Apache Kafka's tools; "" to skip the rows that use them
	Warm     bool   // warm up the peer first; always set for published results
	Plot     string // file for an SVG image of the comparison under steady load

	Rounds   int // at least 5 for published results
	Duration time.Duration
	Within   time.Duration // time limit, which is met by running fewer rounds; 0 for no limit
	Brief    bool          // only the main rows of the result table
	Only     []string      // only rows whose name contains one of these texts, or OnlyAbsolutes
	Out      io.Writer
	Progress io.Writer
}

// OnlyAbsolutes is the value of --only that selects the measurements which are not compared with
// anything.
const OnlyAbsolutes = "absolutes"

// boundPrefix begins the names of the rows of the result table that measure a reference
// implementation instead of chronik.
const boundPrefix = "bound: "

// The names of the result rows that exist only for a single node, and of those that exist only for
// a cluster.
const (
	perSyncName = "records per fdatasync, 128 connections"
	commitsName = "offset commits, 128 connections and groups"
)

// measures reports whether a row of the result table is part of the run.
func (o *SuiteOptions) measures(r row) bool { return o.selects(r.name) && (r.main || !o.Brief) }

// selects reports whether the option Only includes a row of the result table. Rows that measure an
// upper bound begin with boundPrefix and repeat the name of another row, so they are included only
// if Only names them explicitly.
func (o *SuiteOptions) selects(name string) bool {
	bound := strings.HasPrefix(name, boundPrefix)
	if len(o.Only) == 0 {
		return !bound
	}
	return slices.ContainsFunc(o.Only, func(text string) bool {
		return comparison.Matches(name, text) && (!bound || strings.HasPrefix(text, "bound"))
	})
}

// Suite measures the rows of `chronik-lab bench suite --workloads` and prints each as a row of a
// Markdown table. The two workloads of a row alternate, so that both run under the same conditions.
func Suite(ctx context.Context, o SuiteOptions) error {
	o.Rounds = cmp.Or(o.Rounds, 5)
	o.Duration = cmp.Or(o.Duration, 3*time.Second)
	s, err := newSuite(&o)
	if err != nil {
		return fmt.Errorf("bench suite: %w", err)
	}
	if o.Nodes == 3 {
		return s.runCluster(ctx)
	}
	node, err := startSubject(o.Binary, o.Dir, s.nodeFlags[0]...)
	if err != nil {
		return err
	}
	defer node.stop()
	s.chronik.plain, s.chronik.pids = []string{node.addr}, []int{node.pid()}
	s.chronik.dir = node.dir
	perSync := row{
		name: perSyncName, target: limit{least: 20},
		a: node.perSync(s.options(&s.chronik, small128)), b: unity, figure: records, unit: "records",
	}
	if err := s.runRows(ctx, s.rows(perSync)); err != nil || !o.selects(OnlyAbsolutes) {
		return err
	}
	return node.absolutes(ctx, &o)
}

// trial runs a workload once.
type trial = func(context.Context) (*bench.Report, error)

// runRows prints the table's header and runs the selected rows.
func (s *suite) runRows(ctx context.Context, rows []row) (err error) {
	defer func() { err = errors.Join(err, s.deleteBacklogOfPeer(ctx)) }()
	const header = "| row | A: chronik | B | ratio A/B, median (min-max) | target | also |\n" +
		"| --- | --- | --- | --- | --- | --- |\n"
	if _, err := io.WriteString(s.Out, header); err != nil {
		return err
	}
	rows = slices.DeleteFunc(rows, func(r row) bool { return !s.measures(r) })
	medians := map[summary][]float64{}
	for i, r := range rows {
		as, bs, err := s.runRow(ctx, r, len(rows)-i)
		if err = errors.Join(err, s.endRow(ctx)); err != nil {
			return fmt.Errorf("bench suite, row %q: %w", r.name, err)
		}
		medians[r.summary] = append(medians[r.summary], sizing.Median(ratios(r.figure, as, bs)))
	}
	for _, of := range []summary{defaultsSummary, backgroundSummary} {
		if len(medians[of]) == 0 {
			continue
		}
		_, err := fmt.Fprintf(s.Out, "| median of %d %s %s | | | %s | %s | |\n",
			len(medians[of]), of.rows, s.PeerName, of.target.mark("%.2f", sizing.Median(medians[of])), of.target)
		if err != nil {
			return err
		}
	}
	return nil
}

// fewRounds is the number of rounds that a row gets if there is no time for all rounds.
const fewRounds = 3

// runRow measures both sides of a comparison in turn and prints the row of the result table. left
// counts this row and those after it, which share the remaining time of s.Within equally.
func (s *suite) runRow(ctx context.Context, r row, left int) (as, bs []*bench.Report, err error) {
	defer bench.Note(s.Progress, "")
	if s.Warm && r.compares(s.SuiteOptions) {
		if err := s.warmPeer(ctx, r); err != nil {
			return nil, nil, err
		}
	}
	share := (s.Within - s.now().Sub(s.began)) / time.Duration(left)
	for round, began := 0, s.now(); round < s.Rounds; round++ {
		bench.Note(s.Progress, "%s: round %d of %d", r.name, round+1, s.Rounds)
		last := s.now()
		if err := measure(ctx, r.a, &as); err != nil {
			return nil, nil, err
		}
		if err := measure(ctx, r.b, &bs); err != nil {
			return nil, nil, err
		}
		rest := s.now().Sub(last) * time.Duration(s.Rounds-fewRounds)
		if len(as) == fewRounds && s.Within > 0 && s.now().Sub(began)+rest > share {
			break
		}
	}
	var discarded []*bench.Report
	if r.discard != nil && !r.target.met(sizing.Median(ratios(r.figure, as, bs))) {
		bench.Note(s.Progress, "%s: the client's limit", r.name)
		for range min(s.Rounds, fewRounds) {
			if err := measure(ctx, r.discard, &discarded); err != nil {
				return nil, nil, err
			}
		}
	}
	var remarks []string
	if len(as) < s.Rounds {
		remarks = append(remarks, fmt.Sprintf("%d rounds", len(as)))
	}
	_, err = io.WriteString(s.Out, r.line(as, bs, discarded, remarks...))
	return as, bs, err
}

// measure runs a trial and appends its report. Dirty pages are written first: otherwise one product
// would pay for the work of the other.
func measure(ctx context.Context, run trial, reports *[]*bench.Report) error {
	syscall.Sync()
	r, err := run(ctx)
	*reports = append(*reports, r)
	return cmp.Or(err, ctx.Err()) // an interrupted workload returns a partial result without an error
}

// suite has the brokers that a run compares, and turns workloads into trials on them.
type suite struct {
	*SuiteOptions
	chronik, peer product
	nodeFlags     [3][]string // further flags of each node of chronik
	tls           *tls.Config // the clients' TLS configuration; nil without PeerTLS

	now      func() time.Time
	began    time.Time
	warmer   *warmer
	cleanups []func() // end the processes of the current row
}

// product is a running broker or cluster.
type product struct {
	plain, secure []string // addresses of the listeners without and with TLS
	pids          []int
	discards      bool            // whether it is `chronik-lab bench discard`
	dir           string          // the data directory of all nodes; set only for chronik
	topics        []*bench.Target // the topics of the current row
	backlog       *bench.Target   // a topic with backlogRecords; nil until a workload needs it
}

const (
	backlogRecords = 1 << 20                // each record has 1 KiB
	roundWarmup    = 500 * time.Millisecond // time from the start of a round until measuring begins
	settleStep     = 300 * time.Millisecond // longer than the pauses between the steps in which chronik frees a deleted file
)

func newSuite(o *SuiteOptions) (*suite, error) {
	s := &suite{SuiteOptions: o, now: time.Now, began: time.Now()}
	s.warmer = &warmer{now: time.Now, warmed: map[string]bool{}}
	s.peer = product{plain: strings.Split(o.Peer, ","), secure: strings.Split(o.PeerTLS, ","), pids: o.PeerPids}
	for _, pid := range o.PeerPids {
		if bench.ProcessCPU(pid) == 0 {
			return nil, fmt.Errorf("cannot read the CPU time of process %d", pid)
		}
	}
	if o.PeerTLS == "" {
		return s, nil
	}
	files := certs.Directory(o.Certs).NodeFiles(1)
	authority, err := os.ReadFile(files.CA)
	if err != nil {
		return nil, err
	}
	s.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	if !s.tls.RootCAs.AppendCertsFromPEM(authority) {
		return nil, fmt.Errorf("%s has no certificate", files.CA)
	}
	for i := range o.Nodes {
		addr, err := freeAddr()
		if err != nil {
			return nil, err
		}
		s.chronik.secure = append(s.chronik.secure, addr)
		s.nodeFlags[i] = []string{"--kafka", "tls://" + addr, "--tls-cert", files.Cert, "--tls-key", files.Key}
	}
	return s, nil
}

// options returns the options of a round with requests of this shape.
func (s *suite) options(p *product, of shape) bench.Options {
	o := bench.Options{
		Bootstrap: p.plain, Replicas: int16(s.Nodes), Driver: of.driver, Acks: -1, PIDs: p.pids,
		Partitions: 1, Connections: of.connections, RecordBytes: of.bytes, BatchSize: of.batch, InFlight: 1,
		FetchBytes: 1 << 20, Warmup: roundWarmup, Duration: s.Duration, Verify: true,
	}
	if of.batch > 1 {
		o.InFlight = 5
	}
	return o
}

// on returns a function that runs one round of a workload against the broker p. If config is not
// nil, it is the topic's configuration. The first round verifies its records by reading them back.
func (s *suite) on(p *product, w workload, config map[string]string) trial {
	var topic string // all rounds use the same topic
	var java *javaProducer
	rounds := 0
	return func(ctx context.Context) (r *bench.Report, err error) {
		o := s.options(p, w.shape)
		o.Partitions, o.Codec, o.TopicConfig = cmp.Or(w.partitions, 1), w.codec, w.config
		o.Verify, rounds = rounds == 0 && !p.discards, rounds+1
		if config != nil {
			o.TopicConfig = config
		}
		switch {
		case p.discards:
			o.Replicas = -1
		case w.kind == kindTLS:
			o.Bootstrap, o.TLS = p.secure, s.tls
		}
		if w.kind == kindFetch {
			topic, err = s.backlog(ctx, p)
		} else if topic == "" {
			topic, err = s.newTopic(ctx, p, o)
		}
		if o.Topic = topic; err != nil {
			return nil, err
		}
		run := w.run
		switch {
		case w.driver == bench.DriverJava:
			if java == nil {
				java = &javaProducer{jars: s.Jars}
				s.cleanups = append(s.cleanups, java.stop)
			}
			run = java.produce
		case run == nil && w.driver == bench.DriverClient && w.batch > 1:
			run = produceWhole
		case run == nil:
			run = bench.ProduceTo
		}
		r, err = bench.OnTopic(ctx, &o, run)
		if w.fillsDisk() {
			topic, err = "", errors.Join(err, s.deleteTopics(ctx, p))
		}
		return r, err
	}
}

// onCeiling returns a trial that runs the reference log of `bench ceiling` with fsync, on as many
// nodes as the suite has.
func (s *suite) onCeiling(w workload) trial {
	o := CeilingOptions{
		Binary: s.Binary, Dir: s.Dir, Replicas: s.Nodes, Sync: true,
		Connections: w.connections, Bytes: w.bytes, Warmup: roundWarmup, Duration: s.Duration,
	}
	switch {
	case w.kind == kindFetch:
		o.Sync, o.Sendfile, o.Bytes = false, true, 1<<20
	case w.batch > 1:
		o.Bytes, o.InFlight = 1<<20, 5
	}
	return func(ctx context.Context) (*bench.Report, error) { return Ceiling(ctx, o) }
}

// onDiscard returns a trial on a broker that discards records.
func (s *suite) onDiscard(w workload) trial {
	var run trial
	return func(ctx context.Context) (*bench.Report, error) {
		if run == nil {
			p, stop, err := startDiscard(s.Binary, cmp.Or(w.partitions, 1))
			if err != nil {
				return nil, err
			}
			s.cleanups, run = append(s.cleanups, stop), s.on(p, w, nil)
		}
		return run(ctx)
	}
}

// backlog returns the name of a topic on p that is full of records to consume. The first call
// creates and fills it.
func (s *suite) backlog(ctx context.Context, p *product) (string, error) {
	if p.backlog != nil {
		return p.backlog.Name, nil
	}
	o := s.options(p, bulk)
	o.KeepTopic, o.Records = true, backlogRecords
	t, err := bench.Prepare(ctx, &o)
	if err != nil {
		return "", err
	}
	if err := errors.Join(bench.Fill(ctx, &o, t), t.Close(ctx)); err != nil {
		return "", err
	}
	p.backlog = t
	return t.Name, nil
}
