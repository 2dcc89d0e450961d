import Foundation
import Synchronization

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Sends requests over HTTP to one node, and switches to the next node when that one is unavailable.
final class HTTPTransport: ClusterTransport {
    private let addresses: Result<[URL], Refused>
    /// The API token. Empty if there is none.
    private let token: String
    private let currentIndex: Mutex<Int>
    private let session: URLSession
    let keys: KeyGenerator? = KeyGenerator()

    /// Creates a transport that starts with a random node.
    ///
    /// - Parameters:
    ///   - nodes: URLs such as `http://127.0.0.1:8000`. If empty, the comma-separated URLs in `APUS_URL` are used.
    ///   - token: The API token. If nil, `APUS_TOKEN` is used.
    init(_ nodes: [String], token: String? = nil) {
        // Trim the token, because it often comes from a secret file that ends with a newline.
        self.token = (token ?? ProcessInfo.processInfo.environment["APUS_TOKEN"] ?? "")
            .trimmingCharacters(in: .whitespacesAndNewlines)
        let urlList =
            nodes.isEmpty ? (ProcessInfo.processInfo.environment["APUS_URL"] ?? "") : nodes.joined(separator: ",")
        addresses = Result { () throws(Refused) in try Self.parseNodeURLs(commaSeparated: urlList) }
        // Dropped: the URL parse error, which stays in `addresses` and is thrown by the first request.
        currentIndex = Mutex((try? addresses.get()).map { Int.random(in: $0.indices) } ?? 0)
        let settings = URLSessionConfiguration.ephemeral
        settings.timeoutIntervalForRequest = 120
        settings.httpMaximumConnectionsPerHost = 64
        // Responses must be current. Also, on Linux, cancelling a request during its cache lookup crashes the process.
        settings.urlCache = nil
        session = URLSession(configuration: settings)
    }

    /// Parses a comma-separated list of node URLs. Throws if the list is empty or has an invalid URL.
    private static func parseNodeURLs(commaSeparated urlList: String) throws(Refused) -> [URL] {
        var urls: [URL] = []
        for text in urlList.split(separator: ",") {
            let text = text.trimmingCharacters(in: .whitespaces.union(["/"]))
            guard let url = URL(string: text), url.scheme == "http" || url.scheme == "https", url.host != nil else {
                throw Refused(
                    status: 0,
                    detail: "\"\(text)\" is not a valid node URL; expected a URL such as http://127.0.0.1:8000")
            }
            urls.append(url)
        }
        guard !urls.isEmpty else {
            throw Refused(
                status: 0, detail: "no node URL is configured; pass one such as http://127.0.0.1:8000, or set APUS_URL")
        }
        return urls
    }

    package func sendOnce(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration
    ) async throws -> Data {
        let urls = try addresses.get()
        let index = currentIndex.withLock { $0 }
        // Append the path to the whole node URL, because a proxy may serve the nodes under a path prefix.
        guard let url = URL(string: urls[index].absoluteString + path) else { throw Refused(status: 0, detail: path) }
        var request = URLRequest(url: url, timeoutInterval: Double(timeout.components.seconds) + 1)
        request.httpMethod = method
        request.httpBody = body
        if body != nil { request.setValue("application/json", forHTTPHeaderField: "Content-Type") }
        if !token.isEmpty {
            guard token.hasPrefix("apus_"), token.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
                throw Refused(
                    status: 0,
                    detail: """
                        the API token (APUS_TOKEN) is malformed; it must start with apus_ and contain only \
                        printable ASCII characters without spaces
                        """)
            }
            request.setValue("Bearer \(token)", forHTTPHeaderField: "Authorization")
        }
        for (name, value) in headers.merging(TracePropagation.headers, uniquingKeysWith: { own, _ in own }) {
            request.setValue(value, forHTTPHeaderField: name)
        }
        let data: Data
        let response: URLResponse
        do {
            (data, response) = try await CancellableRequest(request, in: session).send()
        } catch {
            try Task.checkCancellation()
            switchToNextNode(afterFailedIndex: index, in: urls)
            throw Unavailable(reason: "\(urls[index]): \(error.localizedDescription)")
        }
        guard let status = (response as? HTTPURLResponse)?.statusCode else {
            throw Unavailable(reason: "\(urls[index]) did not return an HTTP response")
        }
        if let advice = (response as? HTTPURLResponse)?.value(forHTTPHeaderField: "Apus-Key-Shards") {
            keys?.follow(advice)
        }
        guard status >= 300 else { return data }
        let error = ProblemDetails.makeError(httpStatus: status, responseBody: data)
        if error is Unavailable { switchToNextNode(afterFailedIndex: index, in: urls) }
        throw error
    }

    package func sendWithRetry(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration,
        extraResponseTime: Duration
    ) async throws -> Data {
        let deadline = ContinuousClock.now + timeout
        var backoff = Duration.milliseconds(50)
        while true {
            do {
                return try await sendOnce(
                    method, path, body, headers: headers, within: .seconds(10) + extraResponseTime)
            } catch let error as Unavailable {
                guard ContinuousClock.now + backoff < deadline else { throw error }
            }
            try await Task.sleep(for: backoff * Double.random(in: 0.5...1))
            backoff = min(.seconds(1), backoff * 2)
        }
    }

    private func switchToNextNode(afterFailedIndex index: Int, in urls: [URL]) {
        // Keys that belong to a dead or full node would delay every later submission.
        keys?.reset()
        currentIndex.withLock { if $0 == index { $0 = (index + 1) % urls.count } }
    }
}
