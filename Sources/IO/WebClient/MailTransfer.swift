import ApusCCurl
import ApusPrimitives
import Dispatch
import Foundation

/// The libcurl transfer of one email message.
final class MailTransfer {
    private let mail: Mail
    private let isCancelled: () -> Bool
    private var sentBytes = 0
    /// When the server last replied or accepted part of the message.
    private var lastProgressAt = ContinuousClock.now
    /// The last SMTP command sent.
    private var command = ""
    /// The lines received so far of the current reply.
    private var replyLines: [String] = []
    private var rejection: MailReply?
    /// Whether `MAIL FROM` has been sent. A rejection before that command applies to the SMTP session, not to the
    /// message.
    private var hasStartedTransaction = false

    /// Creates a transfer that stops within a second once `isCancelled` returns true.
    init(_ mail: Mail, isCancelled: @escaping () -> Bool) {
        self.mail = mail
        self.isCancelled = isCancelled
    }

    /// Sends the message, blocking the calling thread. Calls `completion` once, as soon as the result is known and
    /// before `QUIT` is sent.
    func sendBlocking(_ completion: (Result<MailReply, TransferError>) -> Void) {
        while MailClient.connectionSlots.wait(timeout: .now() + 0.25) == .timedOut {
            if isCancelled() { return completion(.failure(.cancelled)) }
        }
        defer { MailClient.connectionSlots.signal() }
        let errorDetail = UnsafeMutablePointer<CChar>.allocate(capacity: Int(CURL_ERROR_SIZE))
        errorDetail.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
        defer { errorDetail.deallocate() }
        var recipients: UnsafeMutablePointer<curl_slist>?
        for recipient in mail.recipients { recipients = curl_slist_append(recipients, "<\(recipient)>") }
        defer { curl_slist_free_all(recipients) }
        // Create the libcurl handle last, so that its `defer` runs first. Cleaning up the handle still sends `QUIT`, so
        // the buffers above must outlive the handle.
        guard let curlHandle = curl_easy_init() else {
            return completion(.failure(.unreachable("libcurl is out of memory")))
        }
        defer { curl_easy_cleanup(curlHandle) }
        apus_curl_set_pointer(curlHandle, CURLOPT_ERRORBUFFER, errorDetail)
        apus_curl_set_headers(curlHandle, CURLOPT_MAIL_RCPT, recipients)
        configureCurlHandle(curlHandle)
        configureTLS(on: curlHandle)
        lastProgressAt = .now
        var curlCode = curl_easy_perform(curlHandle)
        if curlCode == CURLE_SSL_CONNECT_ERROR, allowsPlaintext {
            // The server offers STARTTLS, but the handshake failed. Retry without TLS.
            apus_curl_set_long(curlHandle, CURLOPT_USE_SSL, apus_curl_tls_none)
            curlCode = curl_easy_perform(curlHandle)
        }
        completion(makeResult(from: curlCode, errorDetail: String(cString: errorDetail)))
    }

    /// Whether the message may be sent without TLS. True for an `smtp:` URL without a login or a CA file.
    private var allowsPlaintext: Bool { mail.user == nil && mail.certificates == nil && mail.server.hasPrefix("smtp:") }

    private static func transfer(fromOpaquePointer pointer: UnsafeMutableRawPointer?) -> MailTransfer {
        guard let pointer else { preconditionFailure("A libcurl callback has no mail exchange.") }
        return Unmanaged<MailTransfer>.fromOpaque(pointer).takeUnretainedValue()
    }

    private func configureCurlHandle(_ curlHandle: UnsafeMutableRawPointer) {
        let context = Unmanaged.passUnretained(self).toOpaque()
        apus_curl_set_text(curlHandle, CURLOPT_URL, mail.server)
        apus_curl_restrict_protocols(curlHandle, true)
        apus_curl_set_text(curlHandle, CURLOPT_PROXY, "")
        apus_curl_set_long(curlHandle, CURLOPT_NOSIGNAL, 1)
        apus_curl_set_long(curlHandle, CURLOPT_CONNECTTIMEOUT_MS, Int(mail.connectTimeout.milliseconds))
        // `shouldContinueTransfer` enforces the real timeouts. Set libcurl's own reply timeout above them, because its
        // default is only two minutes.
        let longest = max(mail.replyTimeout, mail.finalReplyTimeout)
        apus_curl_set_response_timeout(curlHandle, Int(longest.components.seconds) + 10)
        apus_curl_set_text(curlHandle, CURLOPT_MAIL_FROM, "<\(mail.sender)>")
        apus_curl_set_long(curlHandle, CURLOPT_UPLOAD, 1)
        apus_curl_set_size(curlHandle, CURLOPT_INFILESIZE_LARGE, curl_off_t(mail.message.count))
        apus_curl_set_transfer(curlHandle, CURLOPT_READFUNCTION) { buffer, size, count, transfer in
            MailTransfer.transfer(fromOpaquePointer: transfer).copyNextMessageBytes(
                into: UnsafeMutableRawBufferPointer(start: buffer, count: size * count))
        }
        apus_curl_set_pointer(curlHandle, CURLOPT_READDATA, context)
        apus_curl_set_transfer(curlHandle, CURLOPT_HEADERFUNCTION) { bytes, size, count, transfer in
            MailTransfer.transfer(fromOpaquePointer: transfer).parseServerReplyLine(
                UnsafeRawBufferPointer(start: bytes, count: size * count))
            return size * count
        }
        apus_curl_set_pointer(curlHandle, CURLOPT_HEADERDATA, context)
        apus_curl_watch_transfer(
            curlHandle,
            { transfer, _, _, _, _ in
                MailTransfer.transfer(fromOpaquePointer: transfer).shouldContinueTransfer() ? 0 : 1
            },
            { _, kind, bytes, count, transfer in
                if kind == CURLINFO_HEADER_OUT {
                    MailTransfer.transfer(fromOpaquePointer: transfer).recordSentCommand(
                        UnsafeRawBufferPointer(start: bytes, count: count))
                }
                return 0
            }, context)
    }

    /// Configures TLS. A login, a CA file or an `smtps:` URL requires TLS with a verified certificate. Otherwise
    /// STARTTLS is used if available, and the certificate is not checked.
    private func configureTLS(on curlHandle: UnsafeMutableRawPointer) {
        apus_curl_set_long(
            curlHandle, CURLOPT_USE_SSL, allowsPlaintext ? apus_curl_tls_optional : apus_curl_tls_required)
        if let user = mail.user { apus_curl_set_text(curlHandle, CURLOPT_USERNAME, user) }
        if let password = mail.password { apus_curl_set_text(curlHandle, CURLOPT_PASSWORD, password) }
        trustCertificates(in: mail.certificates, for: curlHandle)
        if allowsPlaintext {
            apus_curl_set_long(curlHandle, CURLOPT_SSL_VERIFYPEER, 0)
            apus_curl_set_long(curlHandle, CURLOPT_SSL_VERIFYHOST, 0)
        }
    }

    // MARK: libcurl callbacks

    private func copyNextMessageBytes(into buffer: UnsafeMutableRawBufferPointer) -> Int {
        let count = min(buffer.count, mail.message.count - sentBytes)
        buffer.copyBytes(from: mail.message[sentBytes..<sentBytes + count])
        sentBytes += count
        lastProgressAt = .now
        return count
    }

    /// Returns false if the transfer has timed out or was cancelled.
    private func shouldContinueTransfer() -> Bool {
        let limit =
            command == Self.quitCommand
            ? Self.quitTimeout : sentBytes == mail.message.count ? mail.finalReplyTimeout : mail.replyTimeout
        return .now - lastProgressAt <= limit && !isCancelled()
    }

    private static let quitCommand = "QUIT"
    private static let quitTimeout = Duration.seconds(5)

    private func recordSentCommand(_ bytes: UnsafeRawBufferPointer) {
        command = String(decoding: bytes.prefix { $0 != 0x0D && $0 != 0x0A }, as: UTF8.self)
        if command.hasPrefix("MAIL FROM:") { hasStartedTransaction = true }
    }

    /// Handles one line of a server reply. A hyphen after the code, as in `550-5.1.1`, means that more lines follow.
    private func parseServerReplyLine(_ bytes: UnsafeRawBufferPointer) {
        lastProgressAt = .now
        let line = String(decoding: bytes.prefix { $0 != 0x0D && $0 != 0x0A }, as: UTF8.self)
        replyLines.append(line)
        guard !line.dropFirst(3).hasPrefix("-") else { return }
        defer { replyLines = [] }
        // The reply to `QUIT` does not affect the message.
        guard command != Self.quitCommand, let code = Int(line.prefix(3)) else { return }
        // Clear the previous rejection, because the transfer can continue after one. For example, libcurl falls back to
        // HELO if EHLO is rejected.
        rejection = nil
        guard code >= 400 else { return }
        var text = "\(code) " + replyLines.map { $0.dropFirst(4) }.joined(separator: " ")
        let recipient = command.hasPrefix("RCPT TO:<") ? command.dropFirst(9).prefix { $0 != ">" } : ""
        if !recipient.isEmpty, !text.contains(recipient) { text += " (\(recipient))" }
        rejection =
            isSessionRejection(replyCode: code, replyText: text)
            ? .sessionRejected(text) : .rejected(code: code, text: text)
    }

    /// Returns whether an SMTP error reply rejects the whole session instead of only this message.
    ///
    /// Every error before `MAIL FROM` rejects the session. Two later errors do so as well: code 530, which means that a
    /// login or TLS is missing (RFC 4954, RFC 3207), and a bad EHLO name, which Postfix and Exim report in their reply
    /// to `MAIL` or `RCPT`.
    private func isSessionRejection(replyCode code: Int, replyText text: String) -> Bool {
        !hasStartedTransaction || code == 530
            || text.lowercased().split(separator: " ").contains { ["helo", "ehlo", "helo/ehlo"].contains($0) }
    }

    // MARK: Result

    private func makeResult(from curlCode: CURLcode, errorDetail: String) -> Result<MailReply, TransferError> {
        let text = errorDetail.isEmpty ? String(cString: curl_easy_strerror(curlCode)) : errorDetail
        switch curlCode {
        case CURLE_OK: return .success(.accepted)
        case CURLE_ABORTED_BY_CALLBACK where isCancelled(): return .failure(.cancelled)
        case CURLE_ABORTED_BY_CALLBACK, CURLE_OPERATION_TIMEDOUT:
            return .failure(.timedOut(sent: sentBytes == mail.message.count))
        case CURLE_COULDNT_RESOLVE_HOST: return .failure(.unknownHost)
        case CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CACERT_BADFILE: return .success(.untrustedCertificate(text))
        default:
            if let rejection { return .success(rejection) }
            return .failure(sentBytes > 0 ? .broken(text) : .unreachable(text))
        }
    }
}
