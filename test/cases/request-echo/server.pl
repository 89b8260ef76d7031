# Answers with the head of the request, and enough text to be compressed. As Django does, it refuses an address as Host.
use IO::Socket::INET;

$SIG{PIPE} = 'IGNORE';
my $listener = IO::Socket::INET->new(LocalPort => $ENV{PORT}, Listen => 50, ReuseAddr => 1) or die $!;
while (my $client = $listener->accept) {
    local $/ = "\r\n\r\n";
    my $head = lc(<$client>) =~ s/\r/;/gr;
    my $status = $head =~ m{^host: \d|^get /bad}m ? 400 : 200;
    print $client "HTTP/1.1 $status Status\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n$head", ' ' x 2000;
}
