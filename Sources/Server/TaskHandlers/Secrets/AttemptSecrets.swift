import ApusPrimitives
import ApusTaskExecution

/// The secrets that one attempt names, each as `{"secret": "github", "prefix": "Bearer "}`, and the mask that hides them afterwards.
///
/// | the node | the attempt |
/// | --- | --- |
/// | has no such secret, or cannot read it or its rules | fails, and may be tried again: another node may do better |
/// | has it, and no rule lets it go there | fails for good |
struct AttemptSecrets {
    private let folder: SecretFolder?
    private let node: NodeName
    private(set) var mask = SecretMask()

    init(_ folder: SecretFolder?, for attempt: TaskAttempt) {
        self.folder = folder
        node = attempt.node
    }

    /// What `reference` stands for.
    ///
    /// - Parameter place: where it stands, for messages.
    mutating func text(
        of reference: JSONValue, at place: String, to destination: SecretRules.Destination
    ) throws(HandlerError) -> String {
        let fields = try Fields(reference, at: place, known: ["secret", "prefix"])
        let name = try fields.required("secret", try fields.string("secret"))
        let prefix = try fields.string("prefix") ?? ""
        guard SecretRules.isName(name) else {
            throw fields.failure("secret", "is not a valid secret name; use \(SecretRules.names)")
        }
        guard let folder else { throw unknown(name, "the node was started without --secrets") }
        let secret: String?
        let rules: SecretRules
        do throws(SecretFolder.Invalid) {
            secret = try folder.secret(name)
            rules = try folder.rules()
        } catch {
            throw HandlerError(
                type: "secret_unreadable", message: "\(node) cannot use the secret \"\(name)\": \(error)",
                isRetryable: true)
        }
        guard let secret else { throw unknown(name, "no such file in \(folder.path)") }
        guard rules.allows(name, to: destination) else {
            throw HandlerError(
                type: "secret_not_allowed",
                message:
                    "\(place): \(node) does not allow secret \"\(name)\" to be sent to this destination; add "
                    + "the line `\(name) = \(destination)` to \(folder.path)/\(SecretRules.fileName)",
                isRetryable: false)
        }
        mask.add(secret)
        return prefix + secret
    }

    private func unknown(_ name: String, _ reason: String) -> HandlerError {
        HandlerError(
            type: "unknown_secret", message: "\(node) has no secret \"\(name)\": \(reason)", isRetryable: true)
    }
}
