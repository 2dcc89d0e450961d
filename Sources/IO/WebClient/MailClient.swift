import ApusEventLoop
import ApusPrimitives
import Dispatch
import Foundation

/// Gives mails to their servers (SMTP), by libcurl. Each has a connection and a thread of its own: libcurl waits for the end of a mail
/// where it is called, and a server may take minutes for that.
///
/// No connection is used again. After a mail that went wrong nobody knows whose answers are still to come.
public enum MailClient {
    /// At a time; the files that this process may have open are for others as well.
    static let connectionSlots = DispatchSemaphore(value: max(1, OpenFileLimit.current.maxOutboundConnections / 2))

    public static func send(_ mail: Mail) async throws(TransferError) -> MailReply {
        let transfer = MailTransfer(mail)
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                Thread.detachNewThread { transfer.run { continuation.resume(returning: $0) } }
            }
        } onCancel: {
            transfer.cancel()
        }
        return try result.get()
    }
}

/// A mail, and what its server is told beside it.
public struct Mail: Sendable {
    /// `smtp://HOST:PORT`, or `smtps:` for one that is encrypted from its first byte. An optional path is the EHLO name.
    public var server: String
    public var sender: String
    public var recipients: [String]
    public var message: [UInt8]
    /// For its login. Nothing is sent without encryption then, nor to a server that cannot prove who it is.
    public var user: String?
    public var password: String?
    /// A file with the only CA certificates to trust, which makes TLS mandatory. Nil: those of the system.
    public var certificates: String?
    public var connectTimeout = Duration.seconds(10)
    /// For each of the server's answers, and for each part of the mail.
    public var replyTimeout: Duration
    /// For the last one, by which it takes the mail.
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
    /// - Parameter text: all that the server says of it, with its code; and whom it concerns, if that is one recipient.
    case rejected(code: Int, text: String)
    /// The server rejected the connection, the EHLO name or the login, which says nothing about this mail.
    case sessionRejected(String)
    /// It got nothing, since its certificate does not prove who it is; why.
    case untrustedCertificate(String)
}
