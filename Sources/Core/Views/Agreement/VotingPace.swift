import ApusPrimitives

/// How long a majority of the voters takes to answer here, by its network and its disks.
///
/// The times of `ViewAgreement.Settings` are for a data centre. Where votes take longer, each ballot would end before they
/// come, for ever. So all of those times are stretched by one factor. An answer that comes too late to count tells it, too.
struct VotingPace: Sendable {
    private struct Request {
        let ballot: Ballot
        let isProposal: Bool
        let at: Instant
        var responders: [StoreHolder] = []
    }

    /// A phase waits for so many times what the last one took.
    private static let safetyFactor = 3
    /// 10 s: somebody who has stood still for longer tells nothing of the network.
    private static let maximumFactor = 40
    private static let maximumRequests = 8

    /// What all times are multiplied by.
    private(set) var factor = 1
    private var requests: [Request] = []  // Bound: `remembered`.

    mutating func recordRequest(_ ballot: Ballot, isProposal: Bool, at now: Instant) {
        if requests.count == Self.maximumRequests { requests.removeFirst() }
        requests.append(Request(ballot: ballot, isProposal: isProposal, at: now))
    }

    /// - Parameters:
    ///   - voter: also this node itself, whose disk takes its time.
    ///   - usual: how long a phase takes in a data centre, at most.
    mutating func recordResponse(
        _ ballot: Ballot, isProposal: Bool, by voter: StoreHolder, majority: Int, baseTimeout: Duration, at now: Instant
    ) {
        guard
            let index = requests.firstIndex(where: { $0.ballot == ballot && $0.isProposal == isProposal }),
            !requests[index].responders.contains(voter)
        else { return }
        requests[index].responders.append(voter)
        guard requests[index].responders.count >= majority else { return }
        let elapsed = now - requests.remove(at: index).at
        let unit = max(baseTimeout.nanoseconds, 1)
        let scaled = elapsed.nanoseconds.multipliedReportingOverflow(by: Int64(Self.safetyFactor))
        factor =
            scaled.overflow ? Self.maximumFactor : Int(min(scaled.partialValue / unit + 1, Int64(Self.maximumFactor)))
    }
}
