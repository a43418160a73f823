package api

// PermissionsMax is the maximum number of requests in one GET /v1/permissions.
const PermissionsMax = 1000

// PermissionsView says which requests the client would be refused.
type PermissionsView struct {
	// In the order of the parameters.
	Requests []Permission `json:"requests"`
}

// Permission is the result of the checks of a request's login and permissions.
type Permission struct {
	Request string `json:"request"`
	// 200 if the request passes the checks, 401 or 403 if not, and 404 if it has no route.
	Status int `json:"status"`
	// Why the status is not 200.
	Error string `json:"error,omitempty"`
}
