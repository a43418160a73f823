package console

import (
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

func bucketRoutes() []route {
	return []route{
		{path: "backups", section: "backups", page: backupsPage, needs: needs{"GET /v1/backups"}},
		{path: "backup", section: "backups", page: restorePlanPage, needs: needs{"GET /v1/backups"}},
		{path: "region", section: "region", page: regionPage, needs: needs{"GET /v1/region"}},
	}
}

func backupsPage(r *request) (*page, error) {
	var view struct {
		api.BackupsView
		Protection api.ProtectionView
		Rows       []api.TopicProtectionView
		Pager      pager
		Failure    string                // the error from listing the bucket
		Restore    *part[api.RegionView] // nil unless this cluster is being restored
	}
	err := r.get(v1("backups", "topics"), &view.Protection)
	if switchedOff(err) {
		return &page{Title: "Backups", Template: "no-bucket", Data: "With a bucket, the cluster continuously saves its metadata and the offsets of groups there, " +
			"and with chronik backup on the records of all topics. A new cluster can be restored from the bucket alone."}, nil
	}
	if err != nil {
		return nil, err
	}
	if err := r.get(v1("backups"), &view.BackupsView); err != nil { // show the rest anyway: the list of topics matters most while the bucket fails
		view.Failure = err.Error()
	}
	if slices.ContainsFunc(view.Clusters, func(b api.BackupView) bool { return b.Restoring && b.Directory == view.Directory }) {
		view.Restore = new(load[api.RegionView](r, v1("region")))
	}
	var exposed, protected []api.TopicProtectionView
	for _, t := range view.Protection.Topics {
		if t.State == api.TopicProtected {
			protected = append(protected, t)
		} else {
			exposed = append(exposed, t)
		}
	}
	view.Rows, view.Pager = paginate(r, append(exposed, protected...))
	return &page{Title: "Backups", Subtitle: "What would survive the loss of the cluster.", Template: "backups", Data: view,
		Command: command("backup", "status")}, nil
}

// restorePlanPage shows what a restore from a directory would do.
func restorePlanPage(r *request) (*page, error) {
	directory := r.param("directory")
	if directory == "" {
		return nil, badField("directory", "required; choose one in the list of backups")
	}
	var view struct {
		api.RestoreView
		Rows  []api.LostView
		Pager pager
		Empty string
	}
	if err := r.get(href(v1("backups"), "directory", directory), &view.RestoreView); err != nil {
		return nil, err
	}
	view.Rows, view.Pager = paginate(r, view.Lost)
	view.Empty = human.Abridged(join(view.EmptyTopics), 2000)
	return &page{
		Title: "What a restore would bring back", Crumbs: []anchor{{Label: "Backups", URL: "backups"}}, Template: "backup", Data: view,
		Subtitle: "A dry run for " + directory + ". To restore, run the command below without --dry-run against a new cluster with the same bucket.",
		Command:  commandOn("restore", directory, "--dry-run"),
	}, nil
}

func regionPage(r *request) (*page, error) {
	var view struct {
		api.RegionView
		Rows  []api.RegionPartitionView
		Pager pager
	}
	err := r.get(v1("region"), &view.RegionView)
	if switchedOff(err) {
		return &page{Title: "Second region", Template: "no-bucket", Data: "A cluster in another region can follow this one through the bucket, " +
			"with the same topics, offsets and groups, and replace it with one command."}, nil
	}
	behind := slices.DeleteFunc(slices.Clone(view.Partitions), func(p api.RegionPartitionView) bool {
		return p.Missing == 0 && p.Waits == "" && !p.Differs
	})
	view.Rows, view.Pager = paginate(r, behind)
	return &page{Title: "Second region", Template: "region", Data: view, Command: command("region", "status")}, err
}

func tableRoutes() []route {
	return []route{
		{path: "tables", section: "tables", page: tablesPage, needs: needs{"GET /v1/tables"}},
		{path: "table", section: "topics", page: tablePage, needs: needs{"GET /v1/tables/{topic}"}},
	}
}

type tableRow struct{ api.TableView }

func (t tableRow) State() badge {
	switch {
	case t.Followed:
		return badge{"", "in the other region"}
	case t.Error != "":
		return badge{"bad", "failing"}
	case t.LagRecords < 0:
		return badge{"", "lag unknown"}
	case t.LagSeconds > 0:
		return badge{"info", seconds(t.LagSeconds) + " behind"}
	}
	return badge{"ok", "up to date"}
}

func (t tableRow) LatestState() badge {
	switch l := t.Latest; {
	case l == nil:
		return badge{}
	case len(l.Problems) > 0:
		return badge{"warn", "has problems"}
	case l.Building:
		return badge{"info", "being built"}
	default:
		return tableRow{api.TableView{Followed: t.Followed, LagRecords: l.LagRecords, LagSeconds: l.LagSeconds}}.State()
	}
}

func tablesPage(r *request) (*page, error) {
	var list api.TablesView
	err := r.get(v1("tables"), &list)
	if switchedOff(err) {
		return &page{Title: "Tables", Template: "no-bucket", Data: "Topics can be written as Apache Iceberg tables, which DuckDB, Spark and Trino read from the bucket."}, nil
	} else if err != nil {
		return nil, err
	}
	view := struct {
		Rows   []tableRow
		Filter filter
		Pager  pager
	}{Filter: r.filter("Filter by topic")}
	list.Tables, view.Pager = paginate(r, slices.DeleteFunc(list.Tables, func(t api.TableView) bool {
		return !strings.Contains(strings.ToLower(t.Topic), strings.ToLower(r.param("q")))
	}))
	for _, t := range list.Tables {
		view.Rows = append(view.Rows, tableRow{t})
	}
	return &page{
		Title: "Tables", Subtitle: "Topics as Apache Iceberg tables in the bucket.", Template: "tables", Data: view,
		Command: command("table", "list"),
	}, nil
}

func tablePage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	view := struct {
		part[api.TableDetail]
		State, LatestState badge
		Columns            []api.ColumnView
		Pager              pager
	}{part: load[api.TableDetail](r, v1("tables", topic))}
	row := tableRow{view.Value.TableView}
	view.State, view.LatestState = row.State(), row.LatestState()
	view.Columns, view.Pager = paginate(r, view.Value.Columns)
	p := topicFrame(r, topic, "table", view)
	p.Command = commandOn("table describe", topic)
	return p, nil
}
