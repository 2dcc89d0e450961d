import ApusCCurl
import ApusPrimitives
import Glibc
import HTTPTypes

/// One question on its way, as libcurl has it: its handle, and what that points to.
final class Exchange {
    let easy: UnsafeMutableRawPointer
    let done: (Result<Answer, NoAnswer>) -> Void
    private let question: Question
    private let rule: HTTPClient.Rule?
    private var answer = Answer()
    private var headers: UnsafeMutablePointer<curl_slist>?
    private let problem = UnsafeMutablePointer<CChar>.allocate(capacity: Int(CURL_ERROR_SIZE))
    private var sentBytes = 0
    private var refusal: NoAnswer?
    /// Header lines of the current response, including continuation lines.
    private var headerLines = 0

    init?(_ question: Question, rule: HTTPClient.Rule?, _ done: @escaping (Result<Answer, NoAnswer>) -> Void) {
        guard let easy = curl_easy_init() else {
            problem.deallocate()
            return nil
        }
        self.easy = easy
        self.question = question
        self.rule = rule
        self.done = done
        problem.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
        prepare(easy)
    }

    deinit {
        curl_easy_cleanup(easy)
        curl_slist_free_all(headers)
        problem.deallocate()
    }

    private static func of(_ pointer: UnsafeMutableRawPointer?) -> Exchange {
        guard let pointer else { preconditionFailure("A libcurl callback has no exchange.") }
        return Unmanaged<Exchange>.fromOpaque(pointer).takeUnretainedValue()
    }

    // MARK: The question

    private func prepare(_ easy: UnsafeMutableRawPointer) {
        let me = Unmanaged.passUnretained(self).toOpaque()
        apus_curl_set_text(easy, CURLOPT_URL, question.url)
        apus_curl_set_text(easy, CURLOPT_PROXY, "")
        apus_curl_set_long(easy, CURLOPT_NOSIGNAL, 1)
        // Else the end of a request waits for the thread that still looks up its name, and with it everybody's: for ten
        // seconds if a name server is silent. The thread ends by itself.
        apus_curl_set_long(easy, CURLOPT_QUICK_EXIT, 1)
        apus_curl_set_long(easy, CURLOPT_TIMEOUT_MS, Int(max(1, question.limit.milliseconds)))
        apus_curl_set_long(
            easy, CURLOPT_CONNECTTIMEOUT_MS,
            Int(max(1, min(question.connectLimit, question.limit).milliseconds)))
        apus_curl_set_pointer(easy, CURLOPT_ERRORBUFFER, problem)
        apus_curl_set_transfer(easy, CURLOPT_HEADERFUNCTION) { bytes, size, count, exchange in
            // Anything but their number ends the exchange.
            Exchange.of(exchange).takeHeader(UnsafeRawBufferPointer(start: bytes, count: size * count))
                ? size * count : 0
        }
        apus_curl_set_pointer(easy, CURLOPT_HEADERDATA, me)
        apus_curl_set_transfer(easy, CURLOPT_READFUNCTION) { buffer, size, count, exchange in
            Exchange.of(exchange).giveBody(UnsafeMutableRawBufferPointer(start: buffer, count: size * count))
        }
        apus_curl_set_pointer(easy, CURLOPT_READDATA, me)
        apus_curl_set_long(easy, CURLOPT_HTTP_VERSION, apus_curl_http_1_1)
        apus_curl_set_text(easy, CURLOPT_PROTOCOLS_STR, "http,https")
        prepareBody(easy, me)
        var lines: [String] = question.headers.map { $0.value.isEmpty ? "\($0.name);" : "\($0.name): \($0.value)" }
        // What libcurl would add by itself.
        for name in ["Accept", "Content-Type", "Expect"] {
            if !question.headers.contains(where: { $0.name.rawName == name }) { lines.append("\(name):") }
        }
        for line in lines { headers = curl_slist_append(headers, line) }
        apus_curl_set_headers(easy, CURLOPT_HTTPHEADER, headers)
        apus_curl_set_transfer(easy, CURLOPT_WRITEFUNCTION) { bytes, size, count, exchange in
            Exchange.of(exchange).takeBody(UnsafeRawBufferPointer(start: bytes, count: size * count))
        }
        apus_curl_set_pointer(easy, CURLOPT_WRITEDATA, me)
        guard rule != nil else { return }
        apus_curl_set_opener(easy) { exchange, _, address in
            guard let address else { return CURL_SOCKET_BAD }
            return Exchange.of(exchange).open(address)
        }
        apus_curl_set_pointer(easy, CURLOPT_OPENSOCKETDATA, me)
    }

    /// libcurl repeats a question on a new connection when a kept one ends without an answer. It cannot repeat a body that it
    /// has to ask for and cannot ask for twice; a question without a body gets a connection of its own if it changes something.
    private func prepareBody(_ easy: UnsafeMutableRawPointer, _ me: UnsafeMutableRawPointer) {
        let changes = ![.get, .head, .options].contains(question.method)
        if let body = question.body, !body.isEmpty {
            apus_curl_set_long(easy, CURLOPT_POST, 1)
            apus_curl_set_size(easy, CURLOPT_POSTFIELDSIZE_LARGE, curl_off_t(body.count))
        } else if question.method == .head {
            apus_curl_set_long(easy, CURLOPT_NOBODY, 1)
        } else if changes {
            if question.method == .post || question.body != nil {
                apus_curl_set_long(easy, CURLOPT_POST, 1)
                apus_curl_set_size(easy, CURLOPT_POSTFIELDSIZE_LARGE, 0)
                apus_curl_set_text(easy, CURLOPT_COPYPOSTFIELDS, "")
            }
            apus_curl_set_long(easy, CURLOPT_FRESH_CONNECT, 1)
        }
        if question.method != .head { apus_curl_set_text(easy, CURLOPT_CUSTOMREQUEST, question.method.rawValue) }
    }

    private func giveBody(_ buffer: UnsafeMutableRawBufferPointer) -> Int {
        guard let body = question.body else { return 0 }
        let count = min(buffer.count, body.count - sentBytes)
        buffer.copyBytes(from: body[sentBytes..<sentBytes + count])
        sentBytes += count
        return count
    }

    private func open(_ target: UnsafeMutablePointer<curl_sockaddr>) -> curl_socket_t {
        let reason = withUnsafePointer(to: target.pointee.addr) { address -> (String, String)? in
            guard let address = SocketIP(address) else { return ("the address", "is neither IPv4 nor IPv6") }
            return rule?(address).map { (address.description, $0) }
        }
        if let (address, reason) = reason {
            refusal = .refused(address: address, reason: reason)
            return CURL_SOCKET_BAD
        }
        return socket(
            target.pointee.family, target.pointee.socktype | Int32(SOCK_CLOEXEC.rawValue), target.pointee.protocol)
    }

    // MARK: The answer

    /// - Returns: false: the answer has more of them than may be.
    private func takeHeader(_ bytes: UnsafeRawBufferPointer) -> Bool {
        let line = String(decoding: bytes, as: UTF8.self)
        // A head of its own for each part of an exchange: `100 Continue` comes before the answer.
        if line.hasPrefix("HTTP/") {
            (answer.headers, headerLines) = (HTTPFields(), 0)
            return true
        }
        func value(_ text: Substring) -> String { String(text.drop { $0 == " " || $0 == "\t" }).trimmedLine }
        if line.hasPrefix(" ") || line.hasPrefix("\t"), let last = answer.headers.indices.last {
            // A folded line continues the previous field (RFC 9112, section 5.2).
            answer.headers[last].value += " " + value(line[...])
        } else if let colon = line.firstIndex(of: ":"), let name = HTTPField.Name(String(line[..<colon])) {
            answer.headers.append(HTTPField(name: name, value: value(line[colon...].dropFirst())))
        } else {
            return true
        }
        headerLines += 1
        // `HTTPFields` traps at some 65,000.
        guard headerLines <= Limits.answerHeaders else {
            refusal = .broken("the response has more than \(Limits.answerHeaders) header lines")
            return false
        }
        return true
    }

    private func takeBody(_ bytes: UnsafeRawBufferPointer) -> Int {
        if let onBody = question.onBody {
            onBody(Array(bytes))
            return bytes.count
        }
        let room = question.answerBytes - answer.body.count
        answer.body.append(contentsOf: bytes.prefix(room))
        guard bytes.count > room else { return bytes.count }
        answer.isCut = true
        // Anything but their number ends the exchange.
        return bytes.count + 1
    }

    /// Some servers compress what nobody has asked them to. Who asks for that by himself gets it as it is.
    private func unpack() {
        guard !answer.body.isEmpty, !question.headers.contains(.acceptEncoding),
            let coding = answer.headers[.contentEncoding]?.lowercased(), ["gzip", "x-gzip", "deflate"].contains(coding)
        else { return }
        var isCut: Int32 = 0
        var count = -1
        // One more, to see the end of what just fits.
        var body = [UInt8](unsafeUninitializedCapacity: question.answerBytes + 1) { buffer, initialized in
            count = apus_unpack(answer.body, answer.body.count, buffer.baseAddress, buffer.count, &isCut)
            initialized = max(0, count)
        }
        guard count >= 0 else { return }
        if count > question.answerBytes { body.removeLast() }
        (answer.body, answer.isCut) = (body, answer.isCut || isCut != 0 || count > question.answerBytes)
        // They tell of what came over the network.
        answer.headers[.contentEncoding] = nil
        answer.headers[.contentLength] = nil
    }

    func outcome(_ result: CURLcode) -> Result<Answer, NoAnswer> {
        if result == CURLE_OK || answer.isCut {
            answer.status = apus_curl_long(easy, CURLINFO_RESPONSE_CODE)
            unpack()
            return .success(answer)
        }
        if let refusal { return .failure(refusal) }
        let problem = String(cString: problem)
        let text = problem.isEmpty ? String(cString: curl_easy_strerror(result)) : problem
        let isSent = apus_curl_long(easy, CURLINFO_REQUEST_SIZE) > 0
        switch result {
        case CURLE_COULDNT_RESOLVE_HOST: return .failure(.unknownHost)
        case CURLE_OPERATION_TIMEDOUT: return .failure(.timedOut(sent: isSent))
        case CURLE_COULDNT_CONNECT: return .failure(.unreachable(text))
        case CURLE_SSL_CONNECT_ERROR, CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CACERT_BADFILE:
            return .failure(isSent ? .broken(text) : .insecure(text))
        default: return .failure(isSent ? .broken(text) : .unreachable(text))
        }
    }
}

extension String {
    fileprivate var trimmedLine: String { String(prefix { $0 != "\r\n" && $0 != "\r" && $0 != "\n" }) }
}

extension Limits {
    /// Header lines of one answer.
    static let answerHeaders = 1000
}
