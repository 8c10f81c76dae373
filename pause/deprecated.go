package pause

// ActDropDraft forgets what is kept of the tentative epoch.
//
// Deprecated: Use ActDropTentative.
const ActDropDraft = ActDropTentative

// ActPromote makes the tentative epoch the committed one.
//
// Deprecated: Use ActCommit.
const ActPromote = ActCommit
