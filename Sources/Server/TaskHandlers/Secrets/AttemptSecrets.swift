import ApusPrimitives
import ApusTaskExecution

/// Resolves an attempt's secret references, such as `{"secret": "github", "prefix": "Bearer "}`, and builds the mask
/// that redacts the secrets from its output.
///
/// | Problem | Effect on the attempt |
/// | --- | --- |
/// | The node lacks the secret, or cannot read it or its rules | Fails and can be retried, possibly on another node |
/// | No rule allows the secret for the destination | Fails permanently |
struct AttemptSecrets {
    private let directory: SecretDirectory?
    private let node: NodeName
    private(set) var mask = SecretMask()

    init(_ directory: SecretDirectory?, for attempt: TaskAttempt) {
        self.directory = directory
        node = attempt.node
    }

    /// Returns the value of the secret that `reference` names, preceded by the reference's optional `prefix`, and adds
    /// the secret to the mask.
    ///
    /// - Parameter location: The path of the reference in the payload, for error messages.
    mutating func resolveSecret(
        _ reference: OrderedJSON, atPayloadPath location: String, for destination: SecretRules.Destination
    ) throws(HandlerError) -> String {
        let fields = try Fields(reference, at: location, known: ["secret", "prefix"])
        let name = try fields.requireValue("secret", try fields.string("secret"))
        let prefix = try fields.string("prefix") ?? ""
        guard SecretRules.isValidName(name) else {
            throw fields.fieldError("secret", "is not a valid secret name; use \(SecretRules.nameSyntax)")
        }
        guard let directory else {
            throw unknownSecretError(name: name, reason: "the node was started without --secrets")
        }
        let secret: String?
        let rules: SecretRules
        do throws(SecretDirectory.Invalid) {
            secret = try directory.readSecret(named: name)
            rules = try directory.readRules()
        } catch {
            throw HandlerError(
                type: "secret_unreadable", message: "\(node) cannot use the secret \"\(name)\": \(error)",
                isRetryable: true)
        }
        guard let secret else { throw unknownSecretError(name: name, reason: "no such file in \(directory.path)") }
        guard rules.allowsSending(secretNamed: name, to: destination) else {
            throw HandlerError(
                type: "secret_not_allowed",
                message:
                    "\(location): \(node) does not allow secret \"\(name)\" to be sent to this destination; add "
                    + "the line `\(name) = \(destination)` to \(directory.path)/\(SecretRules.fileName)",
                isRetryable: false)
        }
        mask.add(secret)
        return prefix + secret
    }

    private func unknownSecretError(name: String, reason: String) -> HandlerError {
        HandlerError(
            type: "unknown_secret", message: "\(node) has no secret \"\(name)\": \(reason)", isRetryable: true)
    }
}
