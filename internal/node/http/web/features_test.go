package web_test

import (
	"chronik/internal/node/broker"
	"chronik/internal/node/http/web"
)

func init() { web.Features = broker.Features }
