public import ApusTaskExecution
import Foundation

/// The task types that every node serves.
public enum BuiltinHandlers {
    /// Returns the built-in task handlers.
    ///
    /// - Parameters:
    ///   - http: The client for handlers that send HTTP requests. The caller owns it, and it must outlive the handlers.
    ///   - webhookSecrets: The secrets with which callbacks are signed. If nil, this node delivers no callbacks.
    ///   - mail: The SMTP server. If nil, email is written to the outbox directory.
    ///   - programDirectory: The directory of the programs that tasks may run. If nil, tasks cannot run programs.
    ///   - secretDirectory: The secrets that tasks may reference. If nil, there are none.
    ///   - subprocess: The command that runs an attempt in a subprocess. If nil, attempts cannot be isolated.
    ///   - memoryBytes: The memory that concurrent `data` and `image` tasks may use together. If nil, there is no limit.
    public static func makeHandlers(
        http: OutboundHTTP, webhookSecrets: WebhookSecrets? = nil, mail: MailServer? = nil,
        programDirectory: String? = nil,
        secretDirectory: SecretDirectory? = nil, subprocess: SubprocessCommand? = nil, memoryBytes: Int? = nil
    ) -> [any TaskHandler] {
        let memory = HandlerMemory(budget: memoryBytes)
        var isolable: [any TaskHandler] = [
            GatherHandler(), ForEachHandler(),
            EmailHandler(server: mail, secrets: secretDirectory),
            EmailHandler(taskType: "send_email", server: mail, secrets: secretDirectory), DataHandler(memory: memory),
            ProcessHandler(memory: memory), ImageHandler(memory: memory),
            HTTPHandler(client: http, secrets: secretDirectory), CallbackHandler(client: http, secrets: webhookSecrets),
        ]
        #if DEBUG
        if getenv(TrapHandler.environmentVariable) != nil { isolable.append(TrapHandler()) }
        #endif
        // These handlers need no isolation: they are trivial, and the operator's programs always run in their own
        // process.
        let others: [any TaskHandler] =
            [EchoHandler(), NoopHandler(), SleepHandler(), FailHandler()]
            + (programDirectory.map { [ProgramHandler(directory: $0, secrets: secretDirectory)] } ?? [])
        guard let subprocess else { return others + isolable }
        return others + isolable.map { IsolableHandler(inner: $0, program: subprocess) }
    }
}
