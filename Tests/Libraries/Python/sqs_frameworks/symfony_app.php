<?php
// A Symfony Messenger application, on Debian's packages. With a queue as its argument, it is a worker for that queue.
// Without one, it submits a task for each line `QUEUE NAME` of its input.

require 'Symfony/Component/HttpClient/autoload.php';
require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/AmazonSqs/autoload.php';

use Symfony\Component\Messenger\Bridge\AmazonSqs\Transport\AmazonSqsTransportFactory;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Transport\TransportInterface;
use Symfony\Component\Messenger\Worker;

final class Task
{
    public function __construct(public string $name)
    {
    }
}

// The same task as in `handler.py`.
function runTask(Task $task): void
{
    appendLine('started', $task->name);
    while (str_starts_with($task->name, 'backlog') && !file_exists('released')) {
        usleep(50_000);
    }
    appendLine('completed', $task->name);
}

function appendLine(string $path, string $line): void
{
    file_put_contents($path, "$line\n", FILE_APPEND);
}

function createTransport(string $queue): TransportInterface
{
    $dsn = 'sqs://'.getenv('SQS_ADDRESS')."/$queue?sslmode=disable&region=us-east-1";
    $options = ['visibility_timeout' => getenv('VISIBILITY_TIMEOUT_SECONDS')];

    return (new AmazonSqsTransportFactory())->createTransport($dsn, $options, new PhpSerializer());
}

if ($argc > 1) {
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Task::class => ['runTask']]))]);
    (new Worker(['sqs' => createTransport($argv[1])], $bus))->run();
} else {
    $transports = [];
    while ($line = fgets(STDIN)) {
        [$queue, $name] = explode(' ', trim($line));
        ($transports[$queue] ??= createTransport($queue))->send(new Envelope(new Task($name)));
        appendLine('acknowledged', $name);
    }
}
