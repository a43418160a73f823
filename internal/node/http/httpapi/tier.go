package httpapi

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/tier"
)

// verifyPart is the time after which a part of a verification ends.
const verifyPart = 3 * time.Second

var errNoBucket = errors.New("this node has no bucket: set its key bucket")

func verifyTier(c *Components, r *http.Request) (any, int, error) {
	switch {
	case c.Replicas == nil:
		return nil, http.StatusServiceUnavailable, c.starting()
	case c.Tier == nil:
		return nil, http.StatusNotFound, errNoBucket
	}
	query := r.URL.Query()
	o := tier.VerifyOptions{Topic: query.Get("topic"), From: query.Get("from"), Enough: verifyPart}
	if o.Topic != "" {
		if _, err := findTopic(c.Metadata.Image(), o.Topic); err != nil {
			return nil, http.StatusNotFound, err
		}
	}
	if given := query.Get("read"); given != "" {
		var err error
		if o.Read, err = strconv.ParseBool(given); err != nil {
			return nil, http.StatusBadRequest, errors.New("read: want true or false")
		}
	}
	part, err := c.Tier.Verify(r.Context(), o)
	switch {
	case errors.Is(err, kafka.ErrInvalidRequest):
		return nil, http.StatusBadRequest, errors.New("from: " + *kafka.Message(err))
	case err != nil:
		return nil, http.StatusBadGateway, err
	}
	v := api.TierVerification{Node: c.NodeID, Objects: part.Objects, Bytes: part.Bytes, Next: part.Next, Findings: []api.TierFinding{}}
	for _, f := range part.Findings {
		v.Findings = append(v.Findings, api.TierFinding{Kind: string(f.Kind), Topic: f.Topic, Partition: f.Partition, Object: f.Key, Detail: f.Detail})
	}
	return v, 0, nil
}
