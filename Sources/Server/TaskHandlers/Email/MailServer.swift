import ApusPrimitives
import ApusTaskExecution
import ApusWebClient
import Foundation

/// The SMTP server through which a node sends email: `smtp://HOST:PORT`, or `smtps://HOST:PORT` for implicit TLS. For a
/// login, put `USER:PASSWORD@` before the host.
///
/// An `smtp` connection upgrades to TLS (STARTTLS) if the server supports it. With a login or `?ca=FILE`, TLS is
/// mandatory. That file replaces the system's CA certificates. A path, as in `smtp://HOST/app.example.org`, sets the
/// EHLO name.
///
/// Descriptions and reflection never reveal the password.
public struct MailServer: Sendable, Equatable, CustomStringConvertible, CustomReflectable {
    let url: String
    let user: String?
    private let password: String?
    private let certificates: String?

    public struct Invalid: Error, Hashable, CustomStringConvertible {
        public let description: String
    }

    public init(_ text: String) throws(Invalid) {
        let text = text.trimmingCharacters(in: .whitespacesAndNewlines)
        guard let parts = URLComponents(string: text), let scheme = parts.scheme, ["smtp", "smtps"].contains(scheme),
            let host = parts.host, !host.isEmpty, Self.isEHLOName(parts.path.dropFirst()),
            (parts.queryItems ?? []).allSatisfy({ $0.name == "ca" && $0.value != nil })
        else {
            // Do not quote the input, because it may contain a password.
            throw Invalid(
                description:
                    "expected smtp://USER:PASSWORD@HOST:PORT or smtps://..., optionally followed by /EHLO-NAME and ?ca=FILE"
            )
        }
        url =
            "\(scheme)://\(host):\(parts.port ?? (scheme == "smtps" ? 465 : 587))"
            + (parts.path == "/" ? "" : parts.path)
        (user, password) = (parts.user, parts.password)
        certificates = parts.queryItems?.first?.value
    }

    /// Returns whether `name` is a valid EHLO name. An empty name is valid, and makes libcurl send the machine's host
    /// name.
    private static func isEHLOName(_ name: Substring) -> Bool {
        name.utf8.count <= Limits.hostBytes
            && name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-._".contains($0)) }
    }

    public var hasPassword: Bool { password != nil }
    public var description: String { url }
    public var customMirror: Mirror { Mirror(self, children: []) }

    /// The path of the configured CA file, if that file cannot be read. Nil if the file is readable or no file is
    /// configured.
    public var unreadableCertificates: String? {
        certificates.flatMap { access($0, R_OK) == 0 ? nil : $0 }
    }

    /// Sends a message through the server. If the server rejects any recipient, the message is sent to none of them.
    func send(_ message: [UInt8], toRecipientsOf payload: EmailPayload) async throws {
        func mailServerError(_ reason: String, isRetryable: Bool = true) -> HandlerError {
            HandlerError(type: "mail_server", message: "\(self): \(reason)", isRetryable: isRetryable)
        }
        let mail = Mail(
            message, from: payload.from.address, to: (payload.to + payload.cc + payload.bcc).map(\.address), by: url,
            user: user, password: password, certificates: certificates, replyTimeout: HandlerLimits.mailReplyTimeout,
            finalReplyTimeout: HandlerLimits.mailFinalReplyTimeout)
        let reply: MailReply
        do throws(TransferError) {
            reply = try await MailClient.send(mail)
        } catch {
            switch error {
            case .cancelled: throw CancellationError()
            case .timedOut(sent: false): throw mailServerError("timed out before the message was sent")
            case .timedOut(sent: true):
                throw mailServerError("the message was sent, but the server did not confirm it in time")
            case .unknownHost: throw mailServerError("cannot resolve the host name")
            case .refused(_, let reason), .unreachable(let reason), .insecure(let reason), .broken(let reason):
                throw mailServerError(reason)
            }
        }
        switch reply {
        case .accepted: return
        // 4xx replies are temporary, and 5xx replies are permanent (RFC 5321, section 4.2.1).
        case .rejected(let code, let text): throw mailServerError(text, isRetryable: code < 500)
        // A rejected session is a retryable error, because the operator can still correct the credentials or the EHLO
        // name.
        case .sessionRejected(let text):
            throw mailServerError("\(text); check the credentials and the EHLO name in --smtp")
        case .untrustedCertificate(let reason):
            throw mailServerError(
                "\(reason); "
                    + (certificates.map { "only the certificates in \($0) are trusted" }
                        ?? "to trust this server, save its certificate to a file and set --smtp \(url)?ca=FILE"))
        }
    }
}
