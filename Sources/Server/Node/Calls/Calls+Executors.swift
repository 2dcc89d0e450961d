import ApusPrimitives
import ApusTaskLedger
import ApusWire

// Between those who own tasks and those who run them.
extension Call {
    /// A node has free slots.
    static var steal: Call<StealRequest, Void> {
        .init(.steal, from: .members, .stealRequest, .none, by: \.queue) { queue, request, thief in
            queue.stealAsked(request, by: thief)
        }
    }

    /// What the node runs.
    static var serves: Call<Repertoire, Void> {
        .init(.serves, from: .anybody, .repertoire, .none, by: \.queue) { queue, repertoire, executor in
            queue.node.setTaskTypes(Set(repertoire.types), in: repertoire.queues, of: executor)
            queue.turn()
        }
    }

    static var grant: Call<Grant, Void> {
        .init(.grant, from: .members, .grant, .none, by: \.slots) { slots, grant, victim in
            slots.granted(grant, by: victim)
        }
    }

    static var began: Call<[AttemptID], Void> {
        .init(.began, from: .members, .attempts, .none, by: \.queue) { queue, attempts, _ in queue.began(attempts) }
    }

    /// How attempts ended: repeated until they are `settled`.
    static var report: Call<[AttemptReport], Void> {
        .init(.report, from: .members, .attemptReports, .none, by: \.queue) { queue, reports, executor in
            queue.reported(reports, by: executor)
        }
    }

    /// Their outcomes may be forgotten where they ran.
    static var settled: Call<[AttemptID], Void> {
        .init(.settled, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.settled(attempts)
        }
    }

    /// Their outcomes are known, and not committed yet: they have to be kept.
    static var noted: Call<[AttemptID], Void> {
        .init(.noted, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in slots.noted(attempts)
        }
    }

    static var stop: Call<[AttemptID], Void> {
        .init(.stop, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            for attempt in attempts { slots.stop(attempt) }
        }
    }

    /// Whether the node still has what it was given.
    static var holds: Call<[AttemptID], HeldAttempts> {
        .init(.holds, from: .members, .attempts, .heldAttempts, by: \.slots) { slots, attempts, _ in
            slots.answer(attempts)
        }
    }

    /// Starts in a queue whose limits its home counts.
    static var claim: Call<CreditClaim, CreditLoan> {
        .init(.claim, from: .members, .creditClaim, .creditLoan, laterBy: \.queue) { queue, claim, owner, reply in
            queue.claimed(claim, by: owner, reply)
        }
    }
}

/// Tasks that a node has asked for, and what it is to know of the one that gives them.
struct Grant: Hashable, Sendable {
    var load: LoadDigest
    /// The number of the view by which they were given.
    var view: UInt64
    var assignments: [Assignment]
}

/// Which of the attempts that it was asked for a node has.
struct HeldAttempts: Hashable, Sendable {
    var held: [AttemptID]
    var missing: [AttemptID]
}

extension Codec {
    static var grant: Codec<Grant> {
        let assignments = Codec.array(of: .assignment, upTo: Limits.stolenAssignments, "assignments")
        return .init(
            { writer, grant in
                writer.loadDigest(grant.load)
                writer.varint(grant.view)
                assignments.write(&writer, grant.assignments)
            }, { Grant(load: try $0.loadDigest(), view: try $0.varint(), assignments: try assignments.read(&$0)) })
    }

    static var heldAttempts: Codec<HeldAttempts> {
        .init(
            { writer, answer in
                Codec.attempts.write(&writer, answer.held)
                Codec.attempts.write(&writer, answer.missing)
            }, { HeldAttempts(held: try Codec.attempts.read(&$0), missing: try Codec.attempts.read(&$0)) })
    }

    static var typeName: Codec<String> {
        .init({ $0.string($1) }, { try $0.string(upTo: Limits.nameBytes, "task type") })
    }
    static var attempts: Codec<[AttemptID]> {
        .array(of: .attemptID, upTo: Limits.attemptsPerMessage, "attempts")
    }
    static var attemptReports: Codec<[AttemptReport]> {
        .array(of: .attemptReport, upTo: Limits.attemptsPerMessage, "reports")
    }
    static var attemptID: Codec<AttemptID> { .init({ $0.attemptID($1) }, { try $0.attemptID() }) }
    static var attemptReport: Codec<AttemptReport> { .init({ $0.attemptReport($1) }, { try $0.attemptReport() }) }
    static var assignment: Codec<Assignment> { .init({ $0.assignment($1) }, { try $0.assignment() }) }
    static var stealRequest: Codec<StealRequest> { .init({ $0.stealRequest($1) }, { try $0.stealRequest() }) }
    static var creditClaim: Codec<CreditClaim> { .init({ $0.creditClaim($1) }, { try $0.creditClaim() }) }
    static var creditLoan: Codec<CreditLoan> { .init({ $0.creditLoan($1) }, { try $0.creditLoan() }) }
}

extension Limits {
    /// Attempts that one message between nodes names.
    static let attemptsPerMessage = 65_536
    /// Tasks of one grant.
    static let stolenAssignments = 4096
}
