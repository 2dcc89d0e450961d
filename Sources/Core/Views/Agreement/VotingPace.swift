import ApusPrimitives

/// Measures how long a majority of the voters takes to vote, including network and disk latency.
///
/// The timeouts in `ViewAgreement.Settings` suit a data center. On a slower network, every ballot would time out before
/// its votes arrived, so all timeouts are multiplied by one factor. Votes that arrive too late to count still update
/// the factor.
struct VotingPace: Sendable {
    private struct Request {
        let ballot: Ballot
        let isProposal: Bool
        let at: Instant
        var responders: [StoreHolder] = []
    }

    /// The target ratio between the timeout of a Paxos phase and the measured duration of the last phase.
    private static let safetyFactor = 3
    /// The highest factor by which timeouts are scaled. At this factor, a Paxos phase times out after 10 s. A longer
    /// delay indicates a paused node rather than a slow network.
    private static let maximumFactor = 40
    private static let maximumRequests = 8

    /// The factor by which all timeouts are multiplied.
    private(set) var factor = 1
    private var requests: [Request] = []  // Bound: at most `maximumRequests` entries.

    mutating func recordVoteRequest(_ ballot: Ballot, isProposal: Bool, at now: Instant) {
        // Ballots start again in each view, so an unanswered request of an earlier view may have the same ballot.
        requests.removeAll { $0.ballot == ballot && $0.isProposal == isProposal }
        if requests.count == Self.maximumRequests { requests.removeFirst() }
        requests.append(Request(ballot: ballot, isProposal: isProposal, at: now))
    }

    /// Records a vote, and updates `factor` once a majority has responded to the request.
    ///
    /// - Parameters:
    ///   - voter: The responding voter. This node's own vote is included, because that vote must also wait for a disk
    ///     write.
    ///   - baseTimeout: The unscaled phase timeout.
    mutating func recordVote(
        _ ballot: Ballot, isProposal: Bool, by voter: StoreHolder, majoritySize: Int, baseTimeout: Duration,
        at now: Instant
    ) {
        guard
            let index = requests.firstIndex(where: { $0.ballot == ballot && $0.isProposal == isProposal }),
            !requests[index].responders.contains(voter)
        else { return }
        requests[index].responders.append(voter)
        guard requests[index].responders.count >= majoritySize else { return }
        let elapsed = now - requests.remove(at: index).at
        let unit = max(baseTimeout.nanoseconds, 1)
        let scaled = elapsed.nanoseconds.multipliedReportingOverflow(by: Int64(Self.safetyFactor))
        factor =
            scaled.overflow ? Self.maximumFactor : Int(min(scaled.partialValue / unit + 1, Int64(Self.maximumFactor)))
    }
}
