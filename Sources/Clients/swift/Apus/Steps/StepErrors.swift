/// An error that a step throws in place of one whose type it does not list in `throwing:`.
///
/// The first attempt and a replay throw the same error, so a handler takes the same branch in both. If it ends the
/// attempt, the task shows the original error's type and message, and `TaskParameters.isFinal` applies to the original.
public struct StepFailed: Error, Sendable, CustomStringConvertible {
    /// The name of the step whose body threw the original error.
    public let step: String
    /// The name of the original error's type.
    public let type: String
    /// The description of the original error.
    public let message: String
    /// Whether the task type does not retry the original error.
    let isFinal: Bool

    /// The name of the step and the message.
    public var description: String { "step \"\(step)\": \(message)" }
}

/// The stored form of a step's failure.
struct StepFailureRecord: Codable, Sendable {
    /// What the handler went on to do after a failure.
    enum Sequel: Int, Codable, Comparable {
        case nothing
        case sleep
        /// A step, or a wait for a signal or task. Either may stand for an effect that replaces the failed step.
        case step

        static func < (first: Self, second: Self) -> Bool { first.rawValue < second.rawValue }
    }

    /// Nil if the step was cancelled.
    var exception: SavedError?
    /// For a cancelled step: the seconds since the attempt's first step.
    var cancelledAfter: Double?
    /// The concurrent step that failed before it.
    var after: String?
    /// The keys of the waits inside the step.
    var waits: [String]?
    /// The step threw after its body had returned.
    var hasResult: Bool?
    private var followedBy: Sequel?

    private enum CodingKeys: String, CodingKey {
        case exception, after, waits
        case cancelledAfter = "cancelled_after"
        case hasResult = "has_result"
        case followedBy = "followed_by"
    }

    var sequel: Sequel {
        get { followedBy ?? .nothing }
        set { followedBy = newValue }
    }

    // Dropped: the encoding error, which cannot occur for strings, finite numbers and JSON text.
    var json: RawJSON { (try? RawJSON(encoding: self)) ?? .null }

    var abridged: StepFailureRecord {
        var record = self
        record.exception?.abridge()
        return record
    }
}

/// The stored form of an error. Python reads `classes` and `args`, and creates an exception with that name and message.
struct SavedError: Codable, Sendable {
    /// What Swift needs to restore the error.
    private enum Content: Codable, Sendable {
        /// An error whose type the step lists.
        case listed(value: RawJSON)
        case stepFailed(step: String, isFinal: Bool)
        case permanent
        case retryAfter(seconds: Double)
        case attemptFailure(type: String, isRetryable: Bool, reusedName: String?)
        case taskFailed(id: String, status: String, type: String?, message: String?)
        case waitTimedOut(id: String)
        case refused(status: Int, detail: String)
        case unavailable(reason: String)
        case undecodable
    }

    private static let maxMessageLength = 1 << 18, abridgedMessageLength = 100

    private var classes: [String]
    private var args: [RawJSON]?
    private var message: String?
    private var swift: Content?

    private var typeName: String { String(classes.first?.split(separator: ":").last ?? "Error") }
    private var text: String { message ?? args?.first.map { $0.string ?? $0.description } ?? "" }

    /// Returns the stored form of an error, and the copy that a replay will throw.
    static func converting(_ error: any Error, of step: RunningStep, isFinal: Bool) -> (SavedError, any Error) {
        let failed = error as? StepFailed
        var saved = SavedError(classes: ["swift:\(failed?.type ?? "\(type(of: error))")", "builtins:Exception"])
        saved.setText(failed?.message ?? "\(error)", maxLength: maxMessageLength)
        saved.swift = content(of: error, listed: step.errorTypes)
        if case (let copy, isStandIn: false) = saved.restored(for: step) { return (saved, copy) }
        saved.swift = .stepFailed(step: failed?.step ?? step.name, isFinal: isFinal)
        return (saved, saved.restored(for: step).error)
    }

    private static func content(of error: any Error, listed: [any (Error & Codable).Type]) -> Content? {
        switch error {
        case is PermanentError: .permanent
        case is Undecodable: .undecodable
        case let error as RetryAfter: .retryAfter(seconds: error.delay.seconds)
        case let error as AttemptFailure:
            .attemptFailure(type: error.type, isRetryable: error.isRetryable, reusedName: error.reusedName)
        case let error as TaskFailed:
            .taskFailed(id: error.id, status: error.status, type: error.failure?.type, message: error.failure?.message)
        case let error as WaitTimedOut: .waitTimedOut(id: error.id)
        case let error as Refused: .refused(status: error.status, detail: error.detail)
        case let error as Unavailable: .unavailable(reason: error.reason)
        case let error as any Error & Codable where listed.contains { $0 == type(of: error) }:
            // Dropped: the encoding error, after which the step throws `StepFailed`.
            (try? RawJSON(encoding: error)).flatMap { $0.data.count <= maxMessageLength ? .listed(value: $0) : nil }
        default: nil
        }
    }

    /// - Returns: The error to throw, and whether it only stands in for an error that this program cannot restore.
    func restored(for step: RunningStep) -> (error: any Error, isStandIn: Bool) {
        let error: (any Error)? =
            switch swift {
            case .listed(let value):
                // Dropped: the decoding error of a type that has changed, which makes the error a stand-in.
                step.errorTypes.first { "\($0)" == typeName }.flatMap { try? Self.decode($0, from: value) }
            case .stepFailed(let name, let isFinal):
                StepFailed(step: name, type: typeName, message: text, isFinal: isFinal)
            case .permanent: PermanentError(text)
            case .undecodable: Undecodable(description: text)
            case .retryAfter(let seconds): RetryAfter(.seconds(seconds), text)
            case .attemptFailure(let type, let isRetryable, let name):
                AttemptFailure(type: type, message: text, isRetryable: isRetryable, reusedName: name)
            case .taskFailed(let id, let status, let type, let message):
                TaskFailed(id: id, status: status, failure: type.map { ($0, message ?? "") })
            case .waitTimedOut(let id): WaitTimedOut(id: id)
            case .refused(let status, let detail): Refused(status: status, detail: detail)
            case .unavailable(let reason): Unavailable(reason: reason)
            case nil: nil
            }
        return (error ?? StepFailed(step: step.name, type: typeName, message: text, isFinal: false), error == nil)
    }

    private static func decode<Listed: Error & Codable>(_ type: Listed.Type, from value: RawJSON) throws -> any Error {
        try value.decode(type)
    }

    mutating func abridge() { setText(text, maxLength: Self.abridgedMessageLength) }

    private mutating func setText(_ text: String, maxLength: Int) {
        let scalars = text.unicodeScalars
        let kept =
            scalars.count <= maxLength
            ? text : "\(Substring(scalars.prefix(maxLength / 2))) ... \(Substring(scalars.suffix(maxLength / 2)))"
        // Dropped: the encoding error, which cannot occur for a string.
        (args, message) = (try? [RawJSON(encoding: kept)], nil)
    }
}

/// Swift errors have neither an identity nor a cause, so these stand in for both.
extension Error {
    /// Equal for an error and its copies.
    var fingerprint: String { "\(String(reflecting: type(of: self as any Error))) \(String(reflecting: self))" }

    /// Whether this error has the type, or stores an error that has it.
    func wraps<Nested: Error>(_ type: Nested.Type) -> Bool {
        var isFound = false
        visitNestedErrors { nested in
            isFound = isFound || nested is Nested
            return !isFound
        }
        return isFound
    }

    /// Visits this error and those in its properties, associated values and collections.
    ///
    /// - Parameter visit: Returns whether to look inside the error.
    func visitNestedErrors(_ visit: (any Error) -> Bool) {
        let maxValues = 100_000
        var (values, index): ([Any], Int) = ([self], 0)
        while index < values.count {
            defer { index += 1 }
            let mirror = Mirror(reflecting: values[index])
            // Casting would unwrap an optional, so that its error was visited twice.
            let error = mirror.displayStyle == .optional ? nil : values[index] as? any Error
            // Other objects may refer to much of the program's memory.
            guard error.map(visit) ?? (mirror.displayStyle != .class) else { continue }
            values += mirror.children.prefix(maxValues - values.count).map(\.value)
        }
    }
}
