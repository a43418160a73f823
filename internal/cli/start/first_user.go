package start

import (
	"sync"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
)

// firstUserOf returns the first user of a new cluster from the configuration, nil if there is none.
// Its password is read when the cluster is formed: later starts need no password.
func firstUserOf(cmd *cobra.Command, cfg *config.Config) *formation.FirstUser {
	name := cfg.Access.FirstUser
	if name == "" {
		return nil
	}
	return &formation.FirstUser{Name: name, Credentials: sync.OnceValues(func() ([]metadata.ScramChange, error) {
		password, err := input.NewPassword(cmd, cfg.Access.FirstPassword, "first.user.password.file")
		if err != nil {
			return nil, exit.Usage(err)
		}
		return auth.NewCredentials(name, password)
	})}
}
