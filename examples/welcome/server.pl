# A tiny web server. It needs only the Perl that every stack has, so it builds without internet.
use strict;
use warnings;
use IO::Socket::INET;

$| = 1;
$SIG{CHLD} = 'IGNORE';

my $port = $ENV{PORT} // 8080;
my $server = IO::Socket::INET->new(LocalPort => $port, Listen => 128, ReuseAddr => 1) or die "cannot listen: $!\n";
print "Listening on port $port\n";

# Set PAGE=missing.html to see how Flynn shows a crash: the next visit then ends the server.
my $page = $ENV{PAGE} // 'welcome.html';
$SIG{USR1} = sub { exit 1 };

while (1) {
    my $client = $server->accept or next;
    next if fork // 1;

    alarm 30;
    respond($client);
    exit;
}

sub respond {
    my ($client) = @_;
    my ($request) = (<$client> // '') =~ /^(\S+ \S+)/ or return;
    while (my $header = <$client>) { last if $header =~ /^\r?$/ }

    my $html = eval { render() } or do { warn $@; kill USR1 => getppid; return };
    print $client "HTTP/1.1 200 OK\r\nContent-Type: text/html; charset=utf-8\r\nConnection: close\r\n",
        'Content-Length: ', length $html, "\r\n\r\n", $html;
    print "$request 200\n";
}

sub render {
    my %values = (
        greeting => $ENV{GREETING} // 'Hello from Flynn',
        job      => $ENV{FLYNN_JOB_NAME} // 'web',
        database => $ENV{DATABASE_URL} ? 'A database is attached' : 'No database is attached',
    );
    s/([&<>"])/'&#' . ord($1) . ';'/ge for values %values;

    open my $file, '<', $page or die "cannot read the page $page: $!\n";
    return join('', <$file>) =~ s/\{(greeting|job|database)\}/$values{$1}/gr;
}
