package kafkaapi

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// describeCluster (key 60, KIP-700).
//
//	1   brokers or controllers (KIP-919)
//	2   fenced brokers
func (h *Handlers) describeCluster(_ context.Context, r *Request, req *kmsg.DescribeClusterRequest, resp *kmsg.DescribeClusterResponse) {
	const brokers = 1
	resp.EndpointType = brokers
	resp.ControllerID = -1
	resp.ClusterAuthorizedOperations = notRequested
	if r.Version >= 1 && req.EndpointType != brokers {
		err := kafka.ErrUnsupportedEndpointType.With("unknown endpoint type %d", req.EndpointType)
		if req.EndpointType == 2 {
			err = kafka.ErrMismatchedEndpointType.With("this is a broker; controllers have no separate endpoints")
		}
		resp.ErrorCode, resp.ErrorMessage = err.Code, kafka.Message(err)
		return
	}
	v := h.view(r.Conn)
	resp.ClusterID = v.img.ClusterID()
	resp.ControllerID = h.controller(&v)
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = r.access.authorizedCluster()
	}
	for b := range v.img.Brokers() {
		addr, rack, ok := v.address(b.ID)
		if !ok || b.Fenced && (r.Version < 2 || !req.IncludeFencedBrokers) {
			continue
		}
		resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{
			NodeID: int32(b.ID), Host: addr.Host, Port: addr.Port, Rack: orNull(rack), IsFenced: b.Fenced})
	}
}

// unregisterBroker (key 64) removes a broker permanently. A live broker would register again, so it
// is refused.
func (h *Handlers) unregisterBroker(ctx context.Context, r *Request, req *kmsg.UnregisterBrokerRequest, resp *kmsg.UnregisterBrokerResponse) {
	id := kafka.BrokerID(req.BrokerID)
	err := r.access.checkCluster(acl.Alter)
	if err == nil {
		err = h.CheckStopped(id)
	}
	if err == nil {
		err = h.Store.UnregisterBroker(ctx, id)
	}
	resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
}

// LevelFeature is the name of the cluster's level (package compat) as a feature (KIP-584).
const LevelFeature = "chronik.level"

// updateFeatures (key 57, KIP-584). Only [LevelFeature] can change; the other features follow it.
//
//	1   ValidateOnly
//	2   no results for single features
func (h *Handlers) updateFeatures(ctx context.Context, r *Request, req *kmsg.UpdateFeaturesRequest, resp *kmsg.UpdateFeaturesResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	err := r.access.checkCluster(acl.Alter)
	if err == nil {
		err = h.raiseLevel(ctx, r, req)
	}
	if r.Version >= 2 || err != nil { // as in Kafka 4, an error is that of the whole request in all versions
		resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
		return
	}
	for _, u := range req.FeatureUpdates {
		resp.Results = append(resp.Results, kmsg.UpdateFeaturesResponseResult{Feature: u.Feature})
	}
}

// raiseLevel applies the whole request or nothing. Features that have the requested version already
// are accepted, as in Kafka.
func (h *Handlers) raiseLevel(ctx context.Context, r *Request, req *kmsg.UpdateFeaturesRequest) error {
	if len(req.FeatureUpdates) == 0 {
		return kafka.ErrInvalidRequest.With("no feature given")
	}
	to := compat.Level(-1)
	for i, u := range req.FeatureUpdates {
		if slices.ContainsFunc(req.FeatureUpdates[:i], func(o kmsg.UpdateFeaturesRequestFeatureUpdate) bool { return o.Feature == u.Feature }) {
			return kafka.ErrInvalidRequest.With("feature %q is given twice", u.Feature)
		}
		if err := h.checkFeature(r, u); err != nil {
			return err
		}
		if u.Feature == LevelFeature {
			to = compat.Level(u.MaxVersionLevel)
		}
	}
	if to < 0 {
		return nil
	}
	_, err := h.Store.RaiseLevel(ctx, to, r.Version >= 1 && req.ValidateOnly)
	return err
}

func (h *Handlers) checkFeature(r *Request, u kmsg.UpdateFeaturesRequestFeatureUpdate) error {
	img := h.Store.Image()
	const upgrade = 1 // 2 and 3 are downgrades
	switch at := slices.IndexFunc(features(img), func(f feature) bool { return f.name == u.Feature }); {
	case at < 0:
		return kafka.ErrInvalidUpdateVersion.With("unknown feature %q; the features are group.version, share.version, streams.version, transaction.version and %s",
			u.Feature, LevelFeature)
	case u.MaxVersionLevel < 0 || r.Version >= 1 && (u.UpgradeType < upgrade || u.UpgradeType > 3):
		return kafka.ErrInvalidUpdateVersion.With("feature %q: invalid version %d or upgrade type %d", u.Feature, u.MaxVersionLevel, u.UpgradeType)
	case u.Feature == LevelFeature && r.Version >= 1 && u.UpgradeType != upgrade && compat.Level(u.MaxVersionLevel) > img.Level():
		return kafka.ErrInvalidUpdateVersion.With("%s is %d and cannot be downgraded to %d", LevelFeature, img.Level(), u.MaxVersionLevel)
	case u.Feature != LevelFeature && u.MaxVersionLevel != features(img)[at].finalized:
		return kafka.ErrInvalidUpdateVersion.With("feature %q has version %d, which follows from %s and cannot be changed itself",
			u.Feature, features(img)[at].finalized, LevelFeature)
	}
	return nil
}
