import ApusCCurl
import ApusPrimitives
import Glibc
import HTTPTypes

/// One HTTP request in progress. Owns the libcurl easy handle and the memory that the handle references.
final class HTTPTransfer {
    let easy: UnsafeMutableRawPointer
    let completion: (Result<OutboundResponse, TransferError>) -> Void
    private let request: OutboundRequest
    private let rule: HTTPClient.AddressFilter?
    private var response = OutboundResponse()
    private var headers: UnsafeMutablePointer<curl_slist>?
    private let errorDetail = UnsafeMutablePointer<CChar>.allocate(capacity: Int(CURL_ERROR_SIZE))
    private var sentBytes = 0
    private var abortError: TransferError?
    /// The number of header lines in the current response, including continuation lines.
    private var headerLines = 0

    init?(
        _ request: OutboundRequest, rule: HTTPClient.AddressFilter?,
        _ completion: @escaping (Result<OutboundResponse, TransferError>) -> Void
    ) {
        guard let easy = curl_easy_init() else {
            errorDetail.deallocate()
            return nil
        }
        self.easy = easy
        self.request = request
        self.rule = rule
        self.completion = completion
        errorDetail.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
        configureCurlHandle(easy)
    }

    deinit {
        curl_easy_cleanup(easy)
        curl_slist_free_all(headers)
        errorDetail.deallocate()
    }

    private static func transfer(fromOpaquePointer pointer: UnsafeMutableRawPointer?) -> HTTPTransfer {
        guard let pointer else { preconditionFailure("A libcurl callback has no exchange.") }
        return Unmanaged<HTTPTransfer>.fromOpaque(pointer).takeUnretainedValue()
    }

    // MARK: Request

    private func configureCurlHandle(_ easy: UnsafeMutableRawPointer) {
        let context = Unmanaged.passUnretained(self).toOpaque()
        apus_curl_set_text(easy, CURLOPT_URL, request.url)
        apus_curl_set_text(easy, CURLOPT_PROXY, "")
        apus_curl_set_long(easy, CURLOPT_NOSIGNAL, 1)
        // Do not wait for libcurl's DNS resolver thread when a request ends. The wait would block all other requests,
        // for ten seconds if a name server does not respond. The thread exits on its own.
        apus_curl_abandon_resolver(easy)
        apus_curl_set_long(easy, CURLOPT_TIMEOUT_MS, Int(max(1, request.timeout.milliseconds)))
        apus_curl_set_long(
            easy, CURLOPT_CONNECTTIMEOUT_MS,
            Int(max(1, min(request.connectTimeout, request.timeout).milliseconds)))
        apus_curl_set_pointer(easy, CURLOPT_ERRORBUFFER, errorDetail)
        apus_curl_set_transfer(easy, CURLOPT_HEADERFUNCTION) { bytes, size, count, transfer in
            // Returning anything but the byte count aborts the transfer.
            HTTPTransfer.transfer(fromOpaquePointer: transfer).tryAppendHeaderLine(
                UnsafeRawBufferPointer(start: bytes, count: size * count))
                ? size * count : 0
        }
        apus_curl_set_pointer(easy, CURLOPT_HEADERDATA, context)
        apus_curl_set_transfer(easy, CURLOPT_READFUNCTION) { buffer, size, count, transfer in
            HTTPTransfer.transfer(fromOpaquePointer: transfer).copyNextRequestBytes(
                into: UnsafeMutableRawBufferPointer(start: buffer, count: size * count))
        }
        apus_curl_set_pointer(easy, CURLOPT_READDATA, context)
        apus_curl_set_long(easy, CURLOPT_HTTP_VERSION, apus_curl_http_1_1)
        apus_curl_restrict_protocols(easy, false)
        configureMethodAndBody(curlHandle: easy, callbackContext: context)
        var lines: [String] = request.headers.map { $0.value.isEmpty ? "\($0.name);" : "\($0.name): \($0.value)" }
        // Suppress the headers that libcurl would add by default.
        for name in ["Accept", "Content-Type", "Expect"] {
            if !request.headers.contains(where: { $0.name.rawName == name }) { lines.append("\(name):") }
        }
        for line in lines { headers = curl_slist_append(headers, line) }
        apus_curl_set_headers(easy, CURLOPT_HTTPHEADER, headers)
        apus_curl_set_transfer(easy, CURLOPT_WRITEFUNCTION) { bytes, size, count, transfer in
            HTTPTransfer.transfer(fromOpaquePointer: transfer).consumeResponseBodyChunk(
                UnsafeRawBufferPointer(start: bytes, count: size * count))
        }
        apus_curl_set_pointer(easy, CURLOPT_WRITEDATA, context)
        guard rule != nil else { return }
        apus_curl_set_opener(easy) { transfer, _, address in
            guard let address else { return CURL_SOCKET_BAD }
            return HTTPTransfer.transfer(fromOpaquePointer: transfer).openSocketIfAllowed(to: address)
        }
        apus_curl_set_pointer(easy, CURLOPT_OPENSOCKETDATA, context)
    }

    /// Configures the method and body so that libcurl cannot send a mutating request twice.
    ///
    /// libcurl resends a request if a reused connection closes without a response. To prevent that, the body is
    /// supplied through a read callback without a seek callback, which libcurl cannot rewind. A mutating request
    /// without a body uses a new connection instead.
    private func configureMethodAndBody(
        curlHandle easy: UnsafeMutableRawPointer, callbackContext context: UnsafeMutableRawPointer
    ) {
        let isMutating = ![.get, .head, .options].contains(request.method)
        if let body = request.body, !body.isEmpty {
            apus_curl_set_long(easy, CURLOPT_POST, 1)
            apus_curl_set_size(easy, CURLOPT_POSTFIELDSIZE_LARGE, curl_off_t(body.count))
        } else if request.method == .head {
            apus_curl_set_long(easy, CURLOPT_NOBODY, 1)
        } else if isMutating {
            if request.method == .post || request.body != nil {
                apus_curl_set_long(easy, CURLOPT_POST, 1)
                apus_curl_set_size(easy, CURLOPT_POSTFIELDSIZE_LARGE, 0)
                apus_curl_set_text(easy, CURLOPT_COPYPOSTFIELDS, "")
            }
            apus_curl_set_long(easy, CURLOPT_FRESH_CONNECT, 1)
        }
        if request.method != .head { apus_curl_set_text(easy, CURLOPT_CUSTOMREQUEST, request.method.rawValue) }
    }

    private func copyNextRequestBytes(into buffer: UnsafeMutableRawBufferPointer) -> Int {
        guard let body = request.body else { return 0 }
        let count = min(buffer.count, body.count - sentBytes)
        buffer.copyBytes(from: body[sentBytes..<sentBytes + count])
        sentBytes += count
        return count
    }

    private func openSocketIfAllowed(to target: UnsafeMutablePointer<curl_sockaddr>) -> curl_socket_t {
        guard let address = SocketIP(apus_curl_socket_address(target)) else {
            abortError = .refused(address: "the address", reason: "is neither IPv4 nor IPv6")
            return CURL_SOCKET_BAD
        }
        if let reason = rule?(address) {
            abortError = .refused(address: address.description, reason: reason)
            return CURL_SOCKET_BAD
        }
        return socket(
            target.pointee.family, target.pointee.socktype | Int32(SOCK_CLOEXEC.rawValue), target.pointee.protocol)
    }

    // MARK: Response

    /// Parses one header line. Returns false if the response has too many header lines.
    private func tryAppendHeaderLine(_ bytes: UnsafeRawBufferPointer) -> Bool {
        let line = String(decoding: bytes, as: UTF8.self)
        // Each status line starts a new header, because `100 Continue` can precede the final response.
        if line.hasPrefix("HTTP/") {
            (response.headers, headerLines) = (HTTPFields(), 0)
            return true
        }
        func trimmedValue(_ text: Substring) -> String { String(text.drop { $0 == " " || $0 == "\t" }).trimmedLine }
        if line.hasPrefix(" ") || line.hasPrefix("\t"), let last = response.headers.indices.last {
            // A folded line continues the previous field (RFC 9112, section 5.2).
            response.headers[last].value += " " + trimmedValue(line[...])
        } else if let colon = line.firstIndex(of: ":"), let name = HTTPField.Name(String(line[..<colon])) {
            response.headers.append(HTTPField(name: name, value: trimmedValue(line[colon...].dropFirst())))
        } else {
            return true
        }
        headerLines += 1
        // Limit the number of header lines, because `HTTPFields` traps at about 65,000 fields.
        guard headerLines <= Limits.responseHeaderLines else {
            abortError = .broken("the response has more than \(Limits.responseHeaderLines) header lines")
            return false
        }
        return true
    }

    private func consumeResponseBodyChunk(_ bytes: UnsafeRawBufferPointer) -> Int {
        if let onBody = request.onBody {
            onBody(Array(bytes))
            return bytes.count
        }
        let remainingBytes = request.maxResponseBytes - response.body.count
        response.body.append(contentsOf: bytes.prefix(remainingBytes))
        guard bytes.count > remainingBytes else { return bytes.count }
        response.isTruncated = true
        // Returning anything but the byte count aborts the transfer.
        return bytes.count + 1
    }

    /// Decompresses the response body, because some servers compress responses even if the client did not request that.
    /// If the request set `Accept-Encoding`, the body is left as is.
    private func decompressBody() {
        guard !response.body.isEmpty, !request.headers.contains(.acceptEncoding),
            let coding = response.headers[.contentEncoding]?.lowercased(),
            ["gzip", "x-gzip", "deflate"].contains(coding)
        else { return }
        var isTruncated: Int32 = 0
        var count = -1
        // The extra byte distinguishes a body that fits exactly from one that is too long.
        var body = [UInt8](unsafeUninitializedCapacity: request.maxResponseBytes + 1) { buffer, initialized in
            count = apus_unpack(response.body, response.body.count, buffer.baseAddress, buffer.count, &isTruncated)
            initialized = max(0, count)
        }
        guard count >= 0 else { return }
        if count > request.maxResponseBytes { body.removeLast() }
        (response.body, response.isTruncated) = (
            body, response.isTruncated || isTruncated != 0 || count > request.maxResponseBytes
        )
        // Remove the headers that describe the compressed body.
        response.headers[.contentEncoding] = nil
        response.headers[.contentLength] = nil
    }

    func makeResult(from curlCode: CURLcode) -> Result<OutboundResponse, TransferError> {
        if curlCode == CURLE_OK || response.isTruncated {
            response.status = apus_curl_long(easy, CURLINFO_RESPONSE_CODE)
            decompressBody()
            return .success(response)
        }
        if let abortError { return .failure(abortError) }
        let errorDetail = String(cString: errorDetail)
        let text = errorDetail.isEmpty ? String(cString: curl_easy_strerror(curlCode)) : errorDetail
        let isSent = apus_curl_long(easy, CURLINFO_REQUEST_SIZE) > 0
        switch curlCode {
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
    /// The maximum number of header lines in one response.
    static let responseHeaderLines = 1000
}
