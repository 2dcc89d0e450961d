import ApusCCurl
import ApusPrimitives
import Dispatch
import Foundation
import Synchronization

/// One mail on its way, as libcurl has it.
///
/// `@unchecked`: only touched on the thread that runs it, but for `cancel`.
final class MailExchange: @unchecked Sendable {
    private let mail: Mail
    private let isCancelled = Atomic(false)
    private var sentBytes = 0
    /// When the server last said something, or took a part of the mail.
    private var movedAt = ContinuousClock.now
    /// The last command.
    private var command = ""
    /// The lines of the answer that is being read.
    private var answer: [String] = []
    private var refusal: MailReply?
    /// Whether `MAIL FROM` was sent. Earlier replies cannot concern the mail.
    private var hasStartedTransaction = false

    init(_ mail: Mail) { self.mail = mail }

    /// Noticed within a second.
    func cancel() { isCancelled.store(true, ordering: .relaxed) }

    /// - Parameter done: called once, when it is known what has become of the mail. The goodbyes come after that.
    func run(_ done: (Result<MailReply, NoAnswer>) -> Void) {
        while MailClient.room.wait(timeout: .now() + 0.25) == .timedOut {
            if isCancelled.load(ordering: .relaxed) { return done(.failure(.cancelled)) }
        }
        defer { MailClient.room.signal() }
        let problem = UnsafeMutablePointer<CChar>.allocate(capacity: Int(CURL_ERROR_SIZE))
        problem.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
        defer { problem.deallocate() }
        var recipients: UnsafeMutablePointer<curl_slist>?
        for recipient in mail.recipients { recipients = curl_slist_append(recipients, "<\(recipient)>") }
        defer { curl_slist_free_all(recipients) }
        // Its cleanup is the first one: it still says goodbye.
        guard let easy = curl_easy_init() else { return done(.failure(.unreachable("libcurl is out of memory"))) }
        defer { curl_easy_cleanup(easy) }
        apus_curl_set_pointer(easy, CURLOPT_ERRORBUFFER, problem)
        apus_curl_set_headers(easy, CURLOPT_MAIL_RCPT, recipients)
        prepare(easy)
        prepareEncryption(easy)
        movedAt = .now
        var result = curl_easy_perform(easy)
        if result == CURLE_SSL_CONNECT_ERROR, mayBeOpen {
            // It offers an encryption that is none here.
            apus_curl_set_long(easy, CURLOPT_USE_SSL, apus_curl_tls_none)
            result = curl_easy_perform(easy)
        }
        done(outcome(result, String(cString: problem)))
    }

    /// Encryption is welcome, and nobody has asked for it.
    private var mayBeOpen: Bool { mail.user == nil && mail.certificates == nil && mail.server.hasPrefix("smtp:") }

    private static func of(_ pointer: UnsafeMutableRawPointer?) -> MailExchange {
        guard let pointer else { preconditionFailure("A libcurl callback has no mail exchange.") }
        return Unmanaged<MailExchange>.fromOpaque(pointer).takeUnretainedValue()
    }

    private func prepare(_ easy: UnsafeMutableRawPointer) {
        let me = Unmanaged.passUnretained(self).toOpaque()
        apus_curl_set_text(easy, CURLOPT_URL, mail.server)
        apus_curl_set_text(easy, CURLOPT_PROTOCOLS_STR, "smtp,smtps")
        apus_curl_set_text(easy, CURLOPT_PROXY, "")
        apus_curl_set_long(easy, CURLOPT_NOSIGNAL, 1)
        apus_curl_set_long(easy, CURLOPT_CONNECTTIMEOUT_MS, Int(mail.connectLimit.milliseconds))
        // Ours are kept by `watch`: this one would end each answer after two minutes.
        let longest = max(mail.answerLimit, mail.endLimit)
        apus_curl_set_long(easy, CURLOPT_SERVER_RESPONSE_TIMEOUT, Int(longest.components.seconds) + 10)
        apus_curl_set_text(easy, CURLOPT_MAIL_FROM, "<\(mail.sender)>")
        apus_curl_set_long(easy, CURLOPT_UPLOAD, 1)
        apus_curl_set_size(easy, CURLOPT_INFILESIZE_LARGE, curl_off_t(mail.message.count))
        apus_curl_set_transfer(easy, CURLOPT_READFUNCTION) { buffer, size, count, exchange in
            MailExchange.of(exchange).give(UnsafeMutableRawBufferPointer(start: buffer, count: size * count))
        }
        apus_curl_set_pointer(easy, CURLOPT_READDATA, me)
        apus_curl_set_transfer(easy, CURLOPT_HEADERFUNCTION) { bytes, size, count, exchange in
            MailExchange.of(exchange).take(UnsafeRawBufferPointer(start: bytes, count: size * count))
            return size * count
        }
        apus_curl_set_pointer(easy, CURLOPT_HEADERDATA, me)
        apus_curl_watch_transfer(
            easy, { exchange, _, _, _, _ in MailExchange.of(exchange).watch() ? 0 : 1 },
            { _, kind, bytes, count, exchange in
                if kind == CURLINFO_HEADER_OUT {
                    MailExchange.of(exchange).note(UnsafeRawBufferPointer(start: bytes, count: count))
                }
                return 0
            }, me)
    }

    /// A login or a CA file requires verified TLS. Otherwise STARTTLS is opportunistic, and the certificate is not checked.
    private func prepareEncryption(_ easy: UnsafeMutableRawPointer) {
        apus_curl_set_long(easy, CURLOPT_USE_SSL, mayBeOpen ? apus_curl_tls_optional : apus_curl_tls_required)
        if let user = mail.user { apus_curl_set_text(easy, CURLOPT_USERNAME, user) }
        if let password = mail.password { apus_curl_set_text(easy, CURLOPT_PASSWORD, password) }
        trustCertificates(in: mail.certificates, for: easy)
        if mayBeOpen {
            apus_curl_set_long(easy, CURLOPT_SSL_VERIFYPEER, 0)
            apus_curl_set_long(easy, CURLOPT_SSL_VERIFYHOST, 0)
        }
    }

    // MARK: What libcurl calls

    private func give(_ buffer: UnsafeMutableRawBufferPointer) -> Int {
        let count = min(buffer.count, mail.message.count - sentBytes)
        buffer.copyBytes(from: mail.message[sentBytes..<sentBytes + count])
        sentBytes += count
        movedAt = .now
        return count
    }

    /// - Returns: false: it has taken too long, or nobody wants it any more.
    private func watch() -> Bool {
        let limit =
            command == Self.goodbye
            ? Self.goodbyeLimit : sentBytes == mail.message.count ? mail.endLimit : mail.answerLimit
        return .now - movedAt <= limit && !isCancelled.load(ordering: .relaxed)
    }

    private static let goodbye = "QUIT"
    private static let goodbyeLimit = Duration.seconds(5)

    private func note(_ bytes: UnsafeRawBufferPointer) {
        command = String(decoding: bytes.prefix { $0 != 0x0D && $0 != 0x0A }, as: UTF8.self)
        if command.hasPrefix("MAIL FROM:") { hasStartedTransaction = true }
    }

    /// A line of an answer: `550-5.1.1 There is`, and in the last one a blank after the code.
    private func take(_ bytes: UnsafeRawBufferPointer) {
        movedAt = .now
        let line = String(decoding: bytes.prefix { $0 != 0x0D && $0 != 0x0A }, as: UTF8.self)
        answer.append(line)
        guard !line.dropFirst(3).hasPrefix("-") else { return }
        defer { answer = [] }
        // What is said to the goodbye tells nothing of the mail.
        guard command != Self.goodbye, let code = Int(line.prefix(3)) else { return }
        // Not each refusal ends it: after that of EHLO comes HELO.
        refusal = nil
        guard code >= 400 else { return }
        var text = "\(code) " + answer.map { $0.dropFirst(4) }.joined(separator: " ")
        let recipient = command.hasPrefix("RCPT TO:<") ? command.dropFirst(9).prefix { $0 != ">" } : ""
        if !recipient.isEmpty, !text.contains(recipient) { text += " (\(recipient))" }
        refusal = concernsSession(code, text) ? .sessionRefused(text) : .refused(code: code, text: text)
    }

    /// Servers also reject a session late: with 530 if it lacks a login or TLS (RFC 4954, RFC 3207), and Postfix and Exim
    /// report a bad EHLO name in their reply to `MAIL` or `RCPT`.
    private func concernsSession(_ code: Int, _ text: String) -> Bool {
        !hasStartedTransaction || code == 530
            || text.lowercased().split(separator: " ").contains { ["helo", "ehlo", "helo/ehlo"].contains($0) }
    }

    // MARK: The end

    private func outcome(_ result: CURLcode, _ problem: String) -> Result<MailReply, NoAnswer> {
        let text = problem.isEmpty ? String(cString: curl_easy_strerror(result)) : problem
        switch result {
        case CURLE_OK: return .success(.taken)
        case CURLE_ABORTED_BY_CALLBACK where isCancelled.load(ordering: .relaxed): return .failure(.cancelled)
        case CURLE_ABORTED_BY_CALLBACK, CURLE_OPERATION_TIMEDOUT:
            return .failure(.timedOut(sent: sentBytes == mail.message.count))
        case CURLE_COULDNT_RESOLVE_HOST: return .failure(.unknownHost)
        case CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CACERT_BADFILE: return .success(.distrusted(text))
        default:
            if let refusal { return .success(refusal) }
            return .failure(sentBytes > 0 ? .broken(text) : .unreachable(text))
        }
    }
}
