import ApusPrimitives

/// Keeps the entries that have not been sent to a learner yet.
///
/// Commits do not wait for a learner, so one large batch could push those entries out of memory. The full copy would
/// then start again, and a ledger of several gigabytes would never regain its replica under load. The primary instead
/// keeps the entries, and counts as congested if the learner falls too far behind.
extension LedgerPrimary {
    mutating func retainUnsentEntries() {
        copy.retainedAfter = followers.reduce(.max) { oldest, follower in
            switch follower.progress {
            case .streaming(let sent), .copying(_?, let sent): min(oldest, sent.sequence)
            case .probing, .copying(nil, _): oldest
            }
        }
    }

    var isLearnerFarBehind: Bool { copy.backlogBytes > Limits.uncommittedBytes }
}
