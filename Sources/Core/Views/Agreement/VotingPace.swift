import ApusPrimitives

/// How long a majority of the voters takes to answer here, by its network and its disks.
///
/// The times of `ViewAgreement.Settings` are for a data centre. Where votes take longer, each ballot would end before they
/// come, for ever. So all of those times are stretched by one factor. An answer that comes too late to count tells it, too.
struct VotingPace: Sendable {
    private struct Question {
        let ballot: Ballot
        let isProposal: Bool
        let at: Instant
        var answers: [StoreHolder] = []
    }

    /// A phase waits for so many times what the last one took.
    private static let spare = 3
    /// 10 s: somebody who has stood still for longer tells nothing of the network.
    private static let greatest = 40
    private static let remembered = 8

    /// What all times are multiplied by.
    private(set) var factor = 1
    private var questions: [Question] = []  // Bound: `remembered`.

    mutating func asked(_ ballot: Ballot, isProposal: Bool, at now: Instant) {
        if questions.count == Self.remembered { questions.removeFirst() }
        questions.append(Question(ballot: ballot, isProposal: isProposal, at: now))
    }

    /// - Parameters:
    ///   - voter: also this node itself, whose disk takes its time.
    ///   - usual: how long a phase takes in a data centre, at most.
    mutating func answered(
        _ ballot: Ballot, isProposal: Bool, by voter: StoreHolder, majority: Int, usual: Duration, at now: Instant
    ) {
        guard
            let index = questions.firstIndex(where: { $0.ballot == ballot && $0.isProposal == isProposal }),
            !questions[index].answers.contains(voter)
        else { return }
        questions[index].answers.append(voter)
        guard questions[index].answers.count >= majority else { return }
        let taken = now - questions.remove(at: index).at
        let unit = max(usual.nanoseconds, 1)
        let times = taken.nanoseconds.multipliedReportingOverflow(by: Int64(Self.spare))
        factor = times.overflow ? Self.greatest : Int(min(times.partialValue / unit + 1, Int64(Self.greatest)))
    }
}
