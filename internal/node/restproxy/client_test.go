package restproxy

import (
	"io"

	"chronik/internal/node/producer"
)

// sender is a Client of which only the body is used.
type sender struct {
	Client
	io.Reader
}

func (s sender) Size() producer.Size { return producer.Size{} }
func (s sender) ClusterID() string   { return "" }
func (s sender) Body() Body          { return s }
func (s sender) Release()            {}
