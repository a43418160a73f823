// Package providers follows the guides to logins with real identity providers: Keycloak, and Samba
// as a domain controller of Active Directory. Run it with `make providers`.
package providers
