public import ApusTaskExecution
import Foundation

/// The task types that every node serves.
public enum BuiltinHandlers {
    /// - Parameters:
    ///   - http: what those ask with that ask others; it is the caller's, and outlives them.
    ///   - secrets: what callbacks are signed with; nil: this node delivers none.
    ///   - mail: what takes the mails; nil: they go into the outbox.
    ///   - programs: the folder of those that tasks may run; nil: none.
    ///   - named: the secrets that tasks may name; nil: none.
    ///   - outside: what runs attempts in processes of their own; nil: nothing.
    public static func all(
        http: OutboundHTTP, secrets: WebhookSecrets? = nil, mail: MailServer? = nil, programs: String? = nil,
        secretDirectory: SecretDirectory? = nil, subprocess: SubprocessCommand? = nil
    ) -> [any TaskHandler] {
        var isolable: [any TaskHandler] = [
            GatherHandler(), ForEachHandler(),
            EmailHandler(server: mail, secrets: secretDirectory),
            EmailHandler(taskType: "send_email", server: mail, secrets: secretDirectory), DataHandler(),
            ProcessHandler(), ImageHandler(),
            HTTPHandler(client: http, secrets: secretDirectory), CallbackHandler(client: http, secrets: secrets),
        ]
        #if DEBUG
        if getenv(TrapHandler.environmentVariable) != nil { isolable.append(TrapHandler()) }
        #endif
        // These do next to nothing, and programs of the operator run outside in any case.
        let others: [any TaskHandler] =
            [EchoHandler(), NoopHandler(), SleepHandler(), FailHandler()]
            + (programs.map { [ProgramHandler(directory: $0, secrets: secretDirectory)] } ?? [])
        guard let subprocess else { return others + isolable }
        return others + isolable.map { IsolableHandler(inner: $0, program: subprocess) }
    }
}
