package topic

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/views/table"
	"chronik/internal/views/table/iceberg"
)

// columnKeys are the settings that decide on the types of a table's columns.
var columnKeys = []string{"chronik.table.value", "chronik.table.schema", "chronik.table.message"}

// noteColumns says what the change will do to the existing columns of the topic's table. If it
// cannot tell, such as for lack of a permission, that is no reason to refuse the change.
func noteColumns(cmd *cobra.Command, c *connect.ClusterFlags, topic string, values map[string]*string) {
	changes := map[string]*string{}
	for _, key := range columnKeys {
		if v, ok := values[key]; ok {
			changes[key] = v
		}
	}
	if len(changes) == 0 {
		return
	}
	var settings admin.Config
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) (err error) {
		settings, err = a.Config(ctx, admin.Topic, topic)
		return err
	})
	if err != nil { // the change itself reports what is wrong
		return
	}
	if settings.Value(config.TableKey) != config.TableIceberg {
		if v := values[config.TableKey]; v != nil && *v == config.TableIceberg {
			noteResumed(cmd, c, topic)
		}
		return
	}
	notes, err := previewColumns(cmd.Context(), c, topic, settings, changes)
	if err != nil && api.Status(err) != http.StatusNotFound {
		output.Note(cmd, "cannot tell whether columns of the table change their types: %v", err)
	}
	for _, note := range notes {
		output.Note(cmd, "%s", note)
	}
}

// noteResumed is for a table that is turned off, whose columns the catalog does not serve.
func noteResumed(cmd *cobra.Command, c *connect.ClusterFlags, topic string) {
	err := c.Get(cmd.Context(), "/v1/tables/"+url.PathEscape(topic), new(api.TableDetail))
	if err != nil && strings.Contains(err.Error(), api.EarlierTable) {
		output.Note(cmd, "the topic's earlier table continues. A column whose type changes is rewritten if all its "+
			"values convert exactly, and is split otherwise; 'chronik table describe' will show that")
	}
}

func previewColumns(ctx context.Context, c *connect.ClusterFlags, topic string, settings admin.Config,
	changes map[string]*string) ([]string, error) {
	var loaded struct{ Metadata iceberg.Metadata }
	if err := c.Get(ctx, "/iceberg/v1/namespaces/topics/tables/"+url.PathEscape(topic), &loaded); err != nil {
		return nil, err
	}
	var cluster api.ClusterView
	if err := c.Get(ctx, "/v1/cluster", &cluster); err != nil {
		return nil, err
	}
	own := map[string]string{}
	for _, key := range columnKeys {
		if v := settings.Value(key); v != "" {
			own[key] = v
		}
	}
	before, _ := config.Default().ResolveTopic(own)
	after, err := config.Default().ResolveTopic(admin.Applied(own, changes))
	if err != nil || loaded.Metadata.Schema() == nil { // the change itself reports an invalid value
		return nil, nil
	}
	return table.Preview(loaded.Metadata.Schema(), &before, &after, cluster.Level.Has(compat.ColumnRewrites)), nil
}
