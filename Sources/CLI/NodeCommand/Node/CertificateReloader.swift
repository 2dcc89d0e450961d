import ApusClientCommands
import ApusEventLoop
import ApusNodeCore
import ApusPrimitives
import ApusSecurity
import Foundation
import Logging
import Synchronization

/// The certificate for HTTPS, as its two files have it.
///
/// A renewal writes them one after the other, so they may be half, or of two pairs. Then the pair from before goes on.
final class CertificateReloader: Sendable {
    private let files: WatchedFiles
    private let initialContents: WatchedFiles.Contents
    private let current: Mutex<(certificate: ServerCertificate, rejection: String?)>

    /// A pair that is out of date is taken here: a node that does not start would be missed by the others, too.
    init(certificate: String, key: String) throws(CommandFailure) {
        let files = WatchedFiles(paths: [certificate, key])
        let pair: ServerCertificate
        let contents: WatchedFiles.Contents
        do {
            contents = try files.read()
            pair = try ServerCertificate(chain: contents[0], key: contents[1])
        } catch {
            throw CommandFailure(
                "\(NodeSetting.httpCertificate.flag) \(certificate), \(NodeSetting.httpCertificateKey.flag) \(key): \(error)",
                code: 78)
        }
        self.files = files
        initialContents = contents
        current = Mutex((pair, nil))
    }

    var state: CertificateState {
        current.withLock { CertificateState($0.certificate, rejection: $0.rejection) }
    }

    /// What the node's servers listen on.
    func secureNetwork(for node: Node) -> any StreamNetwork {
        SecureNetwork(
            serving: { [self] in current.withLock { $0.certificate } }, over: node.clientNetwork,
            scheduler: node.scheduler)
    }

    /// Takes new pairs until its task is cancelled.
    func run(_ logger: Logger) async {
        await files.watch(startingWith: initialContents) { readResult in
            do {
                let next = try validatedCertificate(from: try readResult.get())
                current.withLock { $0 = (next, nil) }
                logger.info("certificate reloaded", metadata: ["ends": "\(state.expiresAt.rfc3339)"])
                return true
            } catch {
                current.withLock { $0.rejection = "\(error)" }
                return false
            }
        }
    }

    private func validatedCertificate(from contents: WatchedFiles.Contents) throws -> ServerCertificate {
        let next = try ServerCertificate(chain: contents[0], key: contents[1])
        let now = Timestamp(milliseconds: Int64(Date().timeIntervalSince1970 * 1000))
        for (index, certificate) in next.chain.enumerated() {
            let name = index == 0 ? "the new certificate" : "the intermediate certificate \(certificate.subject)"
            guard now >= certificate.notBefore else {
                throw CommandFailure("\(name) is not valid until \(certificate.notBefore.rfc3339)")
            }
            guard now < certificate.notAfter else {
                throw CommandFailure("\(name) expired at \(certificate.notAfter.rfc3339)")
            }
        }
        return next
    }
}
