public import ApusPrimitives
public import ApusTaskLedger

/// One owner's response that lists the errors of its tasks, grouped by cause. Only tasks that match the `ListRequest`
/// are included.
public struct ErrorsReply: LedgerCoveringReply, Hashable {
    public var groups: ErrorGroups
    public var covered: Set<LedgerID>?

    public init(groups: ErrorGroups, covered: Set<LedgerID>? = nil) {
        self.groups = groups
        self.covered = covered
    }
}

extension Codec {
    public static var errorsReply: Codec<ErrorsReply> {
        .record {
            var groups = ErrorGroups()
            groups.ungrouped = try $0.next(\.groups.ungrouped, .varint)
            for group in try $0.next(\.groups.groups, .errorGroup.array(upTo: Limits.errorGroups, "groups")) {
                groups.add(group)
            }
            return try ErrorsReply(groups: groups, covered: $0.field(1, \.covered, .coveredLedgers))
        }
    }

    private static var errorGroup: Codec<ErrorGroup> {
        .record(isExtensible: true) {
            var group = try ErrorGroup(
                id: $0.next(\.id, .errorGroupID), taskType: $0.next(\.taskType, .taskType),
                type: $0.next(\.type, .text(upTo: Limits.nameBytes, "error")),
                cause: $0.next(\.cause, .text(upTo: Limits.causeBytes, "cause")),
                location: $0.next(\.location, .text(upTo: Limits.fullSourceLocationBytes, "source location").optional),
                sample: $0.next(\.sample, .taskID), first: $0.next(\.first, .timestamp),
                last: $0.next(\.last, .timestamp))
            group.failed = try $0.next(\.failed, .varint)
            group.retrying = try $0.next(\.retrying, .varint)
            group.attempts = try $0.next(\.attempts, .varint)
            group.minutes = try $0.next(\.minutes, .countsByMinute)
            group.versions = try $0.next(
                \.versions,
                .text(upTo: Limits.errorLocationBytes, "version").set(upTo: Limits.namesPerGroup, "versions"))
            group.queues = try $0.next(\.queues, .groupNames)
            return group
        }
    }

    static var errorGroupID: Codec<ErrorGroupID> {
        uint32.map({ ErrorGroupID(rawValue: $0) }, encoding: \.rawValue)
    }

    static var groupNames: Codec<Set<String>> { string("name").set(upTo: Limits.namesPerGroup, "names") }

    private static var countsByMinute: Codec<[Int64: UInt64]> {
        varint.followed(by: varint).array(upTo: Limits.errorMinutes, "minutes").map(
            { Dictionary($0.map { (Int64(bitPattern: $0), $1) }) { $1 } },
            encoding: { $0.indexSorted { $0.key < $1.key }.map { (UInt64(bitPattern: $0.key), $0.value) } })
    }

    public static var stalledKeys: Codec<StalledKeys> {
        .record {
            let total = try $0.next(\.total, .varint)
            var stalled = StalledKeys()
            stalled.add(
                try $0.next(\.keys, .stalledKey.array(upTo: Limits.stalledKeys, "stalled keys")), totalCount: total)
            return stalled
        }
    }

    private static var stalledKey: Codec<StalledKey> {
        .record(isExtensible: true) {
            try StalledKey(
                head: $0.next(\.head, .taskRecord), waiting: $0.next(\.waiting, .varint), age: $0.next(\.age, .duration)
            )
        }
    }
}

extension Limits {
    /// The maximum length of a full source location: file, line and function.
    fileprivate static let fullSourceLocationBytes = 3 * errorLocationBytes
}
