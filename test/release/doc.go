// Package release checks the files that accompany the code: THIRD_PARTY_NOTICES, which it also
// generates, the marks of generated files, the workflow, and the search for vulnerabilities.
// Package install checks what the packages contain.
package release
