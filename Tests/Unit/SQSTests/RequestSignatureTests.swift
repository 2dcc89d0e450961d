import ApusMutator
import ApusPrimitives
import ApusWebServer
import HTTPTypes
import Testing

@testable import ApusSQS

@Suite struct RequestSignatureTests {
    /// Signed by botocore with the secret `secret`.
    private static let authorization =
        "AWS4-HMAC-SHA256 Credential=APUS1/20261229/eu-west-1/sqs/aws4_request, "
        + "SignedHeaders=host;x-amz-date;x-amz-target, Signature=cac36b6eb580588923a17dda67f0b04f94bcea2cb167f384562f10b35bf2b7a2"

    private func errorName(
        authorization: String = Self.authorization, host: String = "127.0.0.1:9324", action: String = "GetQueueUrl",
        queue: String = "a", secret: String = "secret", secondsLater: Int = 0
    ) throws -> String? {
        var headers: HTTPFields = [
            .authorization: authorization, .amzDate: "20261229T041405Z", .amzTarget: "AmazonSQS." + action,
        ]
        headers[try #require(HTTPField.Name("Host"))] = host
        let request = Request(
            RequestHead(.post, "/", headers: headers), body: Array(#"{"QueueName": "\#(queue)"}"#.utf8))
        let now = try #require(Timestamp(rfc3339: "2026-12-29T04:14:05Z")) + .seconds(secondsLater)
        do { try RequestSignature(of: request).verify(request, secret: secret, at: now) } catch { return error.name }
        return nil
    }

    @Test func signatureCoversSecretHostActionAndBody() throws {
        #expect(try errorName() == nil)
        for name in try [
            errorName(secret: "other"), errorName(host: "proxy"), errorName(action: "DeleteQueue"),
            errorName(queue: "b"),
        ] {
            #expect(name == "SignatureDoesNotMatch")
        }
        #expect(
            try errorName(authorization: Self.authorization.replacing(";x-amz-target", with: ""))
                == "IncompleteSignature")
    }

    @Test func everyDigitOfTheSignatureMustMatch() throws {
        let valid = Array(Self.authorization.utf8)
        var acceptedCount = 0
        for index in valid.indices.suffix(64) {
            for digit in "07af".utf8 where digit != valid[index] {
                var forged = valid
                forged[index] = digit
                if try errorName(authorization: String(decoding: forged, as: UTF8.self)) == nil { acceptedCount += 1 }
            }
        }
        #expect(acceptedCount == 0)
    }

    @Test(arguments: [-901, -900, 900, 901]) func signatureIsValidForFifteenMinutes(seconds: Int) throws {
        #expect(try (errorName(secondsLater: seconds) == nil) == (abs(seconds) <= 900))
    }

    @Test func noMutatedHeaderMatchesAnotherSecret() async throws {
        var mutator = Mutator(texts: [Self.authorization], words: ["/", ",", " ", ";", "Signature=", "Credential="])
        let accepted = try await mutator.runTexts(2000) { try errorName(authorization: $0, secret: "other") == nil }
        #expect(accepted == 0)
    }
}
