/// A task's checkpoint, which `save`, steps and repeated waits share. The Python library has the same format.
///
/// | Member | Content |
/// | --- | --- |
/// | any JSON | The value of `TaskContext.save` |
/// | `apus:steps`, `apus:failures`, `apus:parents`, `apus:timeline`, `apus:file` | Steps and sleeps: see `StepLog` |
/// | `apus:waits` | In addition to one of the above: see `WaitCounter` |
/// | `apus:checkpoint` | A saved value that is not an object, while `apus:waits` is needed |
struct Checkpoint: Sendable {
    private static let waitsMember = "apus:waits", wrapperMember = "apus:checkpoint"

    /// The value of `TaskContext.save`.
    private(set) var saved: RawJSON?
    private(set) var steps: StepLog?
    private(set) var waitCounts: [String: Int] = [:]

    init(_ stored: RawJSON?) throws {
        saved = stored
        guard var members = stored?.members else { return }
        if let counts = members[Self.waitsMember] {
            waitCounts = try counts.decode([String: Int].self)
            members.removeAll { $0.name == Self.waitsMember }
            saved = try members[Self.wrapperMember] ?? .object(members)
        }
        steps = try StepLog(checkpoint: members)
        if steps != nil || saved == .null { saved = nil }
    }

    /// Returns the checkpoint to store for a saved value or a step log.
    static func attaching(waitCounts: [String: Int], to value: RawJSON) throws -> RawJSON {
        guard !waitCounts.isEmpty else { return value }
        return try .object((value.members ?? [(wrapperMember, value)]) + [(waitsMember, RawJSON(encoding: waitCounts))])
    }
}
