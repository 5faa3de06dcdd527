package example;

import static org.springframework.security.config.Customizer.withDefaults;
import static org.springframework.web.util.HtmlUtils.htmlEscape;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.core.authority.SimpleGrantedAuthority;
import org.springframework.security.core.authority.mapping.GrantedAuthoritiesMapper;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.RefreshTokenOAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.client.oidc.web.logout.OidcClientInitiatedLogoutSuccessHandler;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.client.web.HttpSessionOAuth2AuthorizedClientRepository;
import org.springframework.security.oauth2.client.web.OAuth2AuthorizedClientRepository;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;
import org.springframework.security.oauth2.core.oidc.user.OidcUserAuthority;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.AnonymousAuthenticationFilter;
import org.springframework.security.web.authentication.logout.SecurityContextLogoutHandler;
import org.springframework.security.web.csrf.CsrfToken;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** An application that logs people in through tidemark. application.yml has its settings. */
@SpringBootApplication
@RestController
public class Payments {
    public static void main(String[] args) {
        SpringApplication.run(Payments.class, args);
    }

    @Bean
    SecurityFilterChain security(
            HttpSecurity http, ClientRegistrationRepository clients, OAuth2AuthorizedClientManager tokens) {
        var atTidemark = new OidcClientInitiatedLogoutSuccessHandler(clients);
        atTidemark.setPostLogoutRedirectUri("{baseUrl}/logged-out");
        return http.authorizeHttpRequests(pages -> pages
                        .requestMatchers("/logged-out", "/error").permitAll()
                        .requestMatchers("/approvals/**").hasRole("approver")
                        .anyRequest().authenticated())
                .oauth2Login(withDefaults())
                .logout(logout -> logout.logoutSuccessHandler(atTidemark))
                .oidcLogout(logout -> logout.backChannel(withDefaults()))
                .addFilterBefore(refreshOrLogOut(tokens), AnonymousAuthenticationFilter.class)
                .build();
    }

    /** Turns the `roles` claim into Spring's roles. */
    @Bean
    GrantedAuthoritiesMapper roles() {
        return authorities -> authorities.stream()
                .filter(OidcUserAuthority.class::isInstance)
                .map(user -> ((OidcUserAuthority) user).getIdToken().getClaimAsStringList("roles"))
                .filter(Objects::nonNull)
                .flatMap(List::stream)
                .map(role -> new SimpleGrantedAuthority("ROLE_" + role))
                .toList();
    }

    /** Keeps tokens in the session. By default, a person's browsers would share them. */
    @Bean
    OAuth2AuthorizedClientRepository tokenStore() {
        return new HttpSessionOAuth2AuthorizedClientRepository();
    }

    /** Tokens last five minutes, so this refreshes once a minute during use. */
    @Bean
    RefreshTokenOAuth2AuthorizedClientProvider refresher(ApplicationEventPublisher events) {
        var refresher = new RefreshTokenOAuth2AuthorizedClientProvider();
        refresher.setClockSkew(Duration.ofMinutes(4));
        refresher.setApplicationEventPublisher(events);
        return refresher;
    }

    /** Spring refreshes only when a token is requested, so this requests one for every page. */
    private static Filter refreshOrLogOut(OAuth2AuthorizedClientManager tokens) {
        return (request, response, chain) -> {
            if (SecurityContextHolder.getContext().getAuthentication() instanceof OAuth2AuthenticationToken login) {
                try {
                    tokens.authorize(OAuth2AuthorizeRequest.withClientRegistrationId("tidemark").principal(login).build());
                } catch (OAuth2AuthorizationException ended) {
                    new SecurityContextLogoutHandler()
                            .logout((HttpServletRequest) request, (HttpServletResponse) response, login);
                }
            }
            chain.doFilter(request, response);
        };
    }

    @GetMapping(path = {"/", "/approvals"}, produces = "text/html")
    String page(@AuthenticationPrincipal OidcUser person, CsrfToken csrf) {
        return """
                <!doctype html><html lang="en"><title>Payments</title>
                <p>Logged in as <span id="name">%s</span> (<span id="sub">%s</span>).
                <form method="post" action="/logout"><button name="%s" value="%s">Log out</button></form>
                """.formatted(htmlEscape(person.getFullName()), htmlEscape(person.getSubject()),
                        csrf.getParameterName(), csrf.getToken());
    }

    @GetMapping(path = "/logged-out", produces = "text/plain")
    String loggedOut() {
        return "You have logged out.";
    }
}
