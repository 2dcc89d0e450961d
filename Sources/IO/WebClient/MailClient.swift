import ApusEventLoop
import ApusPrimitives
import Dispatch
import Foundation
import Synchronization

/// Sends email over SMTP with libcurl. Each message gets its own connection and thread, because libcurl blocks until
/// the server accepts the message, which can take minutes.
///
/// Connections are never reused, because replies to a failed message may still be outstanding.
public enum MailClient {
    /// Limits concurrent SMTP connections, to leave file descriptors for other uses.
    static let connectionSlots = DispatchSemaphore(value: max(1, OpenFileLimit.current.maxOutboundConnections / 2))

    public static func send(_ mail: Mail) async throws(TransferError) -> MailReply {
        let isCancelled = Atomic(false)
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                Thread.detachNewThread {
                    let transfer = MailTransfer(mail) { isCancelled.load(ordering: .relaxed) }
                    transfer.sendBlocking { continuation.resume(returning: $0) }
                }
            }
        } onCancel: {
            isCancelled.store(true, ordering: .relaxed)
        }
        return try result.get()
    }
}

/// An email message with its SMTP envelope and server settings.
public struct Mail: Sendable {
    /// The server's URL: `smtp://HOST:PORT`, or `smtps://HOST:PORT` for implicit TLS. An optional path is the EHLO
    /// name.
    public var server: String
    public var sender: String
    public var recipients: [String]
    public var message: [UInt8]
    /// The SMTP login name, or nil to send without logging in. If set, the message is sent only over TLS with a
    /// verified certificate.
    public var user: String?
    public var password: String?
    /// The path of a file with the CA certificates to trust instead of the system's. Setting a path makes TLS
    /// mandatory. Nil uses the system's certificates.
    public var certificates: String?
    public var connectTimeout = Duration.seconds(10)
    /// The timeout for each server reply, and for sending each part of the message.
    public var replyTimeout: Duration
    /// The timeout for the final reply, with which the server accepts the message.
    public var finalReplyTimeout: Duration

    public init(
        _ message: [UInt8], from sender: String, to recipients: [String], by server: String, user: String? = nil,
        password: String? = nil, certificates: String? = nil, replyTimeout: Duration, finalReplyTimeout: Duration
    ) {
        self.message = message
        self.sender = sender
        self.recipients = recipients
        self.server = server
        self.user = user
        self.password = password
        self.certificates = certificates
        self.replyTimeout = replyTimeout
        self.finalReplyTimeout = finalReplyTimeout
    }
}

public enum MailReply: Hashable, Sendable {
    case accepted
    /// The server rejected the message. `text` is the full reply including its code. If the server rejected a specific
    /// recipient, `text` also names that recipient.
    case rejected(code: Int, text: String)
    /// The server rejected the connection, the EHLO name or the login. The message itself may be fine.
    case sessionRejected(String)
    /// Nothing was sent, because the server's certificate could not be verified. The value is the reason.
    case untrustedCertificate(String)
}
