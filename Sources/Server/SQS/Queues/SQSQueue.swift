import ApusDigests
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// A queue that an SQS client has created.
struct SQSQueue: Sendable {

    let settings: QueueSettings
    let sqs: SQSQueueSettings

    init?(_ settings: QueueSettings) {
        guard let sqs = settings.sqs else { return nil }
        self.settings = settings
        self.sqs = sqs
    }

    init?(named name: String, in settings: ClusterSettings) {
        self.init(settings.queueSettings(named: Self.apusName(for: name)))
        guard sqs.name == name else { return nil }
    }

    var taskType: String { SQSQueueSettings.typePrefix + settings.name }
    var isFIFO: Bool { sqs.isFIFO }
    var redrivePolicy: RedrivePolicy? { sqs.attributes[QueueAttribute.redrivePolicy.name].flatMap(RedrivePolicy.init) }

    subscript(attribute: QueueAttribute) -> String { sqs.attributes[attribute.name] ?? attribute.defaultValue }

    func number(_ attribute: QueueAttribute) -> Int { Int(self[attribute]) ?? 0 }

    /// Returns the name of the Apus queue for an SQS name. A name that Apus allows stays the same. Any other name is
    /// lowercased and shortened, and gets a hash as a suffix so that different names stay different.
    static func apusName(for name: String) -> String {
        let longest = Limits.nameBytes - SQSQueueSettings.typePrefix.utf8.count
        if name.utf8.count <= longest, NodeName.isValid(name) { return name }
        let stem = String(
            name.lowercased().drop { $0 == "-" || $0 == "_" }.prefix(longest - 1 - SQSQueueSettings.nameHashDigits))
        return (stem.isEmpty ? "" : stem + "-")
            + Hex.encode(SHA256.digest(of: Array(name.utf8)).prefix(SQSQueueSettings.nameHashDigits / 2))
    }

    // MARK: Receipt handles

    /// Returns the lease together with a code that only this queue accepts. A task's owner does not check a lease's
    /// queue, so without the code, an access key that is restricted to one queue could delete the messages of another.
    func receiptHandle(for lease: WorkerLease) -> String {
        let text = lease.description
        return sqs.keyedDigest(of: text, bytes: 8) + text
    }

    func lease(ofReceiptHandle handle: String) throws(SQSError) -> WorkerLease {
        let text = String(Substring(handle.utf8.dropFirst(16)))
        guard let lease = WorkerLease(text), handle.utf8.starts(with: sqs.keyedDigest(of: text, bytes: 8).utf8) else {
            throw .invalidReceiptHandle
        }
        return lease
    }
}

extension StringProtocol {
    /// Whether the text has only ASCII letters, digits, hyphens and underscores, and at least one of them.
    var isSQSIdentifier: Bool { !isEmpty && utf8.allSatisfy(\.isIdentifierCharacter) }
}

extension UInt8 {
    var isIdentifierCharacter: Bool {
        self &- 48 < 10 || (self | 32) &- 97 < 26 || self == UInt8(ascii: "-") || self == UInt8(ascii: "_")
    }
}

extension Limits {
    /// The maximum length of an SQS queue name, and of the ID of a batch entry.
    static let sqsNameBytes = 80
}
